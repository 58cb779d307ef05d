//go:build light

package daemon

import (
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/backend/keyring"
)

// The build tag light is only for tests, which start the program thousands of times. It omits the TiKV client,
// whose initialization takes half of each start, and makes password hashing cheap.
func init() {
	keyring.DefaultParams = keyring.GeneratedParams()
	iam.HashMemoryKiB = 64
}
