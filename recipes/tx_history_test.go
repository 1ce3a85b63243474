package recipes_test

import (
	"context"
	"strconv"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/quorate/quorate/embed"
	"github.com/quorate/quorate/recipes"
)

// A compactingKV compacts the history after every hundred single reads.
type compactingKV struct {
	pb.KVClient
	w     *world
	reads *int
}

func (k compactingKV) Range(ctx context.Context, in *pb.RangeRequest, o ...grpc.CallOption) (*pb.RangeResponse, error) {
	if strings.HasPrefix(string(in.Key), "t/") {
		if *k.reads++; *k.reads%100 == 0 {
			k.w.compactHistory()
		}
	}
	return k.KVClient.Range(ctx, in, o...)
}

func (w *world) compactHistory() {
	must(w.m.Client().Compact(w.ctx, must(w.m.Client().Put(w.ctx, "other", "")).Header.Revision))
}

func TestTxThatOutlastsHistoryGetsFurther(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		var reads, runs int
		seam := embed.Seam{KV: func(kv pb.KVClient) pb.KVClient { return compactingKV{kv, w, &reads} }}
		c := must(recipes.New(w.m.NewClient(seam), recipes.Options{CloseEtcd: true}))
		defer c.Close(context.Background())
		ctx, cancel := context.WithTimeout(w.ctx, 10*time.Second)
		defer cancel()
		rows := recipes.NewTable[int](c, "t")
		w.wantTxErr(transact(ctx, c, func(tx *recipes.Tx) {
			for i := range 250 {
				n, _, _ := rows.Get(tx, strconv.Itoa(i))
				rows.Put(tx, strconv.Itoa(i), n+1)
			}
			if runs++; runs == 1 {
				must(w.m.Client().Put(w.ctx, "t/0", "41"))
			}
		}), nil)
		w.wantRow("t/0", "42")
		w.wantRow("t/249", "1")
		if runs != 3 || reads != 250 {
			t.Errorf("%d runs have made %d single reads", runs, reads)
		}
	})
}

func TestTxNamesCompaction(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, w *world) {
		ctx, cancel := context.WithTimeout(w.ctx, 100*time.Second)
		defer cancel()
		rows := recipes.NewTable[int](w.any, "t")
		err := transact(ctx, w.any, func(tx *recipes.Tx) {
			rows.Put(tx, "a", 1)
			time.Sleep(40 * time.Second)
			w.compactHistory()
			rows.Put(tx, "b", 1)
		})
		if w.wantTxErr(err, context.DeadlineExceeded); !strings.Contains(err.Error(), "compaction") {
			t.Errorf("got %v", err)
		}
	})
}
