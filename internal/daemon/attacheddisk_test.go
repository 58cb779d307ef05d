package daemon

import (
	"encoding/json"
	"errors"
	"io"
	"net"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
)

func TestRestoreRefusesAnAttachedDisk(t *testing.T) {
	t.Parallel()
	f := newFamily(t)
	c := client.Dial("", "", f.s.store.Dir.Path)
	for _, name := range []string{"used", "idle"} {
		_, err := client.Invoke(t.Context(), c, apiv1.CreateDevice, api.DeviceChange{Name: name, Size: 1 << 20})
		f.must(err)
	}
	f.as("", 200, "", "POST /v1/admin/snapshots", `{"name": "old"}`)
	var list api.Devices
	f.must(json.Unmarshal([]byte(f.as("", 200, "used", "GET "+apiv1.ListDevices.Path, "")), &list))
	conn, err := new(net.Dialer).DialContext(t.Context(), "unix", list.Socket)
	f.must(err)
	defer conn.Close()
	// The client flags "fixed newstyle" and "no zeroes", and NBD_OPT_EXPORT_NAME.
	_, err = io.WriteString(conn, "\x00\x00\x00\x03IHAVEOPT\x00\x00\x00\x01\x00\x00\x00\x04used")
	f.must(err)
	_, err = io.ReadFull(conn, make([]byte, 18+10)) // the greeting, and the export's size and flags
	f.must(err)

	restore := func(path, to string) error {
		_, err := c.RestoreSnapshot(t.Context(), api.SnapshotRestore{Name: "old", Path: path, To: to}, func(api.CopyEvent) error { return nil })
		return err
	}
	if err := restore("", ""); !errors.Is(err, fsapi.Busy) {
		t.Errorf("restore of the volume: got %v, want a refusal", err)
	}
	f.must(errors.Join(restore("/.nbd/idle", ""), restore("/home", ""), restore("/.nbd/used", "/.nbd/copy")))

	f.must(conn.(*net.UnixConn).CloseWrite())
	_, err = io.Copy(io.Discard, conn) // until the server has closed the connection
	f.must(errors.Join(err, restore("", "")))
	f.lacks(f.as("", 200, "used", "GET "+apiv1.ListDevices.Path, ""), "copy", "exclusive")
}

func TestOpeningNBDWarns(t *testing.T) {
	t.Parallel()
	f := newFamily(t)
	c := client.Dial("", "", f.s.store.Dir.Path)
	for listen, want := range map[string]bool{"127.0.0.1:0": false, "0.0.0.0:0": true} {
		out, err := client.Invoke(t.Context(), c, apiv1.SetConfig, api.SettingsChange{Set: map[string]string{"nbd.listen": listen}})
		f.must(err)
		if strings.Contains(strings.Join(out.Notes, " "), "no authentication") != want {
			t.Errorf("nbd.listen=%s has the notes %q", listen, out.Notes)
		}
	}
}
