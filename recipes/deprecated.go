package recipes

import "context"

// Rest is the former name of [Client.Suspend].
//
// Deprecated: Use [Client.Suspend].
func (c *Client) Rest(ctx context.Context) error { return c.Suspend(ctx) }

// Back is the former name of [Files.Rollback].
//
// Deprecated: Use [Files.Rollback].
func (f *Files) Back(ctx context.Context, opts ...PutOptions) (FilesVersion, error) {
	return f.Rollback(ctx, opts...)
}

// Busy is the former name of [Held.MarkInUse].
//
// Deprecated: Use [Held.MarkInUse].
func (h *Held) Busy() (done func(), err error) { return h.MarkInUse() }

// Turn is the former name of [Keys.Generation].
//
// Deprecated: Use [Keys.Generation].
func (k *Keys) Turn() uint64 { return k.Generation() }

// Turn is the former name of [Service.Generation].
//
// Deprecated: Use [Service.Generation].
func (s *Service) Turn() uint64 { return s.Generation() }
