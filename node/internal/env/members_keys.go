package env

// The leader's node bases its membership changes on etcd's member list and on these keys.
// VotersKey holds how many voters are wanted. Below GoneKey are the IDs of nodes that will not come
// back. The keys below GoneKey, and PauseKey, are on leases.
const (
	MembersKeys = "/quorate/v1/members/"
	VotersKey   = MembersKeys + "voters"
	PauseKey    = MembersKeys + "pause"
	GoneKey     = MembersKeys + "gone/"
)
