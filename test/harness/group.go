package harness

import "os"

// GroupEnv is the environment variable that switches InGroup on.
const GroupEnv = "STRAKE_TEST_IN_GROUP"

// The cluster of a test under InGroup.
const (
	GroupNodes  = 5     // three vote in each group, so only one votes in both
	GroupVolume = "far" // in group 1; it takes the place of the default volume
)

// InGroup reports whether tests keep their files in metadata group 1, whose voters differ from those of group 0. They
// assert the same either way. 'tools/test groups' runs the tests that support this.
func InGroup() bool { return os.Getenv(GroupEnv) != "" }
