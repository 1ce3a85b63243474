package recipes

// Owner returns the name by which other processes see this one: Options.Owner, or its default.
func (c *Client) Owner() string { return c.opt.Owner }

// Node returns Options.Node: the ID of the node that this process uses; empty if that is unknown.
func (c *Client) Node() string {
	if c.opt.CurrentNode != nil {
		return c.opt.CurrentNode()
	}
	return c.opt.Node
}
