package transfer

import (
	"slices"
	"testing"
)

// The server gives the files of a versioned bucket attributes that their source never had.
func TestBucketAttributesStay(t *testing.T) {
	if !keepsXattrs {
		t.Skip("this system has no extended attributes")
	}
	can := posixCapabilities(true, nil)
	source, dest := &Entry{}, &Entry{Xattrs: map[string][]byte{"user.s3.object": {1}, "user.other": nil}}
	if got := can.xattrsDiffer(source, dest); !slices.Equal(got, []string{"user.other"}) {
		t.Errorf("to be removed are %q", got)
	}
}
