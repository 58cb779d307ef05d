package device

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/mountinfo"
)

func testMac(asked *int) host {
	store := func(slice string) string {
		return "<key>APFSPhysicalStores</key>\n\t<array>\n\t\t<dict>\n\t\t\t<key>APFSPhysicalStore</key>\n\t\t\t<string>" + slice + "</string>\n\t\t</dict>\n\t</array>"
	}
	plists := map[string]string{
		"/dev/disk3s1s1": store("disk0s2"), "/dev/disk3s5": store("disk0s2"),
		"/dev/disk5s1": store("disk4s2"), "/dev/disk5s2": store("disk4s2"), "/dev/disk6s1": store("disk4s3"), "/dev/disk4s4": "",
		"/dev/disk8s1": store("disk7s1") + "<key>BusProtocol</key>\n\t<string>Disk Image</string>",
	}
	info := func(device string) (string, error) {
		*asked++
		if plist, ok := plists[device]; ok {
			return plist, nil
		}
		return "", errors.New("no answer")
	}
	return host{root: "/", mac: &macDisks{info: info}, table: func() []mountinfo.Mount {
		return []mountinfo.Mount{
			{Dev: "a", At: "/", Type: "apfs", Source: "/dev/disk3s1s1"},
			{Dev: "b", At: "/System/Volumes/Data", Type: "apfs", Source: "/dev/disk3s5"},
			{Dev: "c", At: "/Volumes/One", Type: "apfs", Source: "/dev/disk5s1"},
			{Dev: "d", At: "/Volumes/Same Container", Type: "apfs", Source: "/dev/disk5s2"},
			{Dev: "e", At: "/Volumes/Same Disk", Type: "apfs", Source: "/dev/disk6s1"},
			{Dev: "f", At: "/Volumes/Partition", Type: "hfs", Source: "/dev/disk4s4"},
			{Dev: "g", At: "/Volumes/Image", Type: "apfs", Source: "/dev/disk8s1", Flags: []string{"ro"}},
			{Dev: "h", At: "/Volumes/Silent", Type: "apfs", Source: "/dev/disk9s1"},
			{Dev: "i", At: "/Volumes/nas", Type: "smbfs", Source: "//ann@nas/share"},
		}
	}}
}

func TestMacOf(t *testing.T) {
	asked := 0
	h := testMac(&asked)
	for path, want := range map[string]Place{
		"/Users/ann":                {FS: "disk3", Disk: "disk0", Mount: "/"},
		"/System/Volumes/Data/x":    {FS: "disk3", Disk: "disk0", Mount: "/"},
		"/Volumes/One/x":            {FS: "disk5", Disk: "disk4", Mount: "/Volumes/One"},
		"/Volumes/Same Container/x": {FS: "disk5", Disk: "disk4", Mount: "/Volumes/Same Container"},
		"/Volumes/Same Disk":        {FS: "disk6", Disk: "disk4", Mount: "/Volumes/Same Disk"},
		"/Volumes/Partition":        {FS: "f", Disk: "disk4", Mount: "/Volumes/Partition"},
		"/Volumes/Image":            {FS: "disk8", Disk: "disk0", Mount: "/Volumes/Image"},
		"/Volumes/Silent":           {FS: "disk9", Disk: "disk0", Mount: "/Volumes/Silent"},
		"/Volumes/nas/x":            {FS: "i", Disk: "i", Mount: "/Volumes/nas", Share: "//ann@nas/share"},
	} {
		if got := h.of(path); got != want {
			t.Errorf("%s is on %+v, want %+v", path, got, want)
		}
	}
	before := asked
	if h.of("/Volumes/One"); asked != before {
		t.Error("diskutil was asked again")
	}
}

func TestMacList(t *testing.T) {
	var got []string
	for _, fs := range testMac(new(int)).list() {
		got = append(got, strings.TrimPrefix(fs.Mount, macVolumes))
	}
	if want := []string{"/", "One", "Partition", "Same Container", "Same Disk", "Silent", "nas"}; !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestMacMissing(t *testing.T) {
	h := testMac(new(int))
	for path, want := range map[string]string{"/Volumes/One/x": "", "/Volumes/Unplugged/x/y": "/Volumes/Unplugged", "/Users/ann": ""} {
		if got := h.missing(path); got != want {
			t.Errorf("%s lacks a mount at %q, want %q", path, got, want)
		}
	}
}
