//go:build light

package daemon

import (
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/backend/keyring"
)

// A program that is built with the tag light is for tests only, which start it thousands of times. It lacks the client
// of TiKV, whose packages take half of each start to initialize, and it does not stretch new passwords.
func init() {
	keyring.DefaultParams = keyring.GeneratedParams()
	iam.HashMemoryKiB = 64
}
