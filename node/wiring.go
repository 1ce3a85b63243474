package node

import (
	"context"
	"net/http"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quorate/quorate/internal/wiring"
	"github.com/quorate/quorate/node/internal/kinds"
	"github.com/quorate/quorate/node/internal/page"
	"github.com/quorate/quorate/recipes"
	"github.com/quorate/quorate/recipes/schedule"
	"github.com/quorate/quorate/recipes/setting"
)

// The commands of peer reach this embedded field through wiring.Of. Programs cannot.
type hiddenDisplay = wiring.Hidden[display]

// A display lets the commands show the recipes as the node's routes and its page do. It needs no running node.
type display struct{}

func (display) Elections() kinds.Of[recipes.ElectionInfo]   { return kinds.Elections }
func (display) Files() kinds.Of[recipes.FilesInfo]          { return kinds.Files }
func (display) Locks() kinds.Of[recipes.LockInfo]           { return kinds.Locks }
func (display) Queues() kinds.Of[recipes.QueueInfo]         { return kinds.Queues }
func (display) Schedules() kinds.Of[schedule.Info]          { return kinds.Schedules }
func (display) Semaphores() kinds.Of[recipes.SemaphoreInfo] { return kinds.Semaphores }
func (display) Services() kinds.Of[recipes.ServiceInfo]     { return kinds.Services }
func (display) Settings() kinds.Of[setting.Info]            { return kinds.Settings }
func (display) Topics() kinds.Of[recipes.TopicInfo]         { return kinds.Topics }

func (display) ListTables(ctx context.Context, etcd clientv3.KV) ([]kinds.Table, error) {
	return kinds.ListTables(ctx, etcd)
}

func (display) WriteErrorPage(w http.ResponseWriter, code int, p Problem) { page.Refuse(w, code, p) }
