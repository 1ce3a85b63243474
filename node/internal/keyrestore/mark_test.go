package keyrestore

import (
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quorate/quorate/internal/settingform"
)

// A purged secret setting is restored with its secret mark.
func TestSecretComesBackSecret(t *testing.T) {
	key := settingform.CurrentRoot + "password/now"
	mark := settingform.SecretMarkKey(key)
	want := map[string]string{key: settingform.Header{Format: 1, Version: 1}.Encode([]byte("1")), mark: settingform.SecretMarkValue}
	var p plan
	err := p.addSettings(want, view{}, settingform.Header{})
	if err != nil || !IsRestorable(mark) || !slices.ContainsFunc(p.ops, func(op *pb.RequestOp) bool { return string(op.GetRequestPut().GetKey()) == mark }) {
		t.Errorf("%v, %v", p.ops, err)
	}
}
