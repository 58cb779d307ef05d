package vfs

import (
	"context"
	"fmt"
)

// ErrStopping is the cause with which a door cancels its calls when the server stops. It tells such a call from one that
// its caller has given up.
var ErrStopping = fmt.Errorf("the server is stopping: %w", context.Canceled)
