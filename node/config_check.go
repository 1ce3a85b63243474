package node

// Check returns the configuration with its defaults filled in, or the error
// that [Start] would find in the configuration itself. It touches no file and
// no network, so Start may still fail on a file or on the network.
func (c Config) Check() (Config, error) {
	err := c.check()
	return c, err
}
