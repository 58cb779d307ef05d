package forward

import (
	"errors"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs/message"
)

func TestMountGetsOnlyItsVolume(t *testing.T) {
	m := Mount{Hello: message.Hello{Volume: "a.2"}, NameOf: func(string) string { return "" }}
	if err := m.translateWelcome(&message.Welcome{Volume: "a.9"}, "a"); !errors.Is(err, fsapi.Access) {
		t.Errorf("a mount gets a volume that it did not ask for: %v", err)
	}
}
