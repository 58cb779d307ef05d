package kv

// ErrQueued is wrapped in the fsapi.NoSpace of a Sync, or of an Update that syncs, whose log is in a full bucket. The batches are
// committed and become durable in order once there is room. Unlike after a log failure, further Updates work.
const ErrQueued = queuedError("changes are not stored until it has room")

type queuedError string

func (e queuedError) Error() string { return string(e) }
