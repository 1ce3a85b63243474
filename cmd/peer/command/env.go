package command

// envPrefix is the prefix of the environment variables that configure a daemon.
const envPrefix = "PEER_"

// Commands such as peer lock set these variables for the command that they run. That command may
// itself be peer run.
const (
	envSocket  = "PEER_SOCKET"
	envKey     = "PEER_LOCK_KEY"
	envFence   = "PEER_FENCE"
	envItem    = "PEER_ITEM"
	envSlot    = "PEER_SLOT"
	envVersion = "PEER_SETTING_VERSION"
	envStale   = "PEER_SETTING_STALE"

	envMessage       = "PEER_MESSAGE"
	envMessagePath   = "PEER_MESSAGE_PATH"
	envMessageMissed = "PEER_MESSAGE_MISSED"
)
