package page_test

import (
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/node/internal/page"
	"github.com/quorate/quorate/node/nodetest"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/setting"
)

// The page shows no secret value, even in a refusal by a program that predates secret marks. It names that program.
func TestSecretSetting(t *testing.T) {
	nodetest.Virtual(t, 1, func(t *testing.T, v *nodetest.VirtualNode) {
		if _, err := setting.New(v, "password", "").Set(t.Context(), "hunter2", setting.SetOptions{Secret: true}); err != nil {
			t.Fatal(err)
		}
		v.Process("box7").Recipes().NoteSetting("password", recipes.Applied{Version: 1, Refused: true, Error: "hunter2 is weak"})
		v.Elapse(time.Second)
		_, body := get(page.Node{}, v.Recipes().Etcd())
		if strings.Contains(body, "hunter2") || strings.Contains(body, "refused-settings") || !strings.Contains(body, "box7 failed") {
			t.Error(body[strings.Index(body, "</style>"):])
		}
	})
}
