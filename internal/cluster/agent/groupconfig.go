package agent

import (
	"path/filepath"
	"slices"

	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
)

// The configuration of a further group is derived from the node's own. Two stores must never share a data
// directory, drive or backup location, so each group gets its own subdirectory or prefix in each of them.

// GroupPlace returns a group's location within a drive or backup location, which may be a path or a bucket URL.
func GroupPlace(where string, number uint32) (string, error) {
	if !drives.IsURL(where) {
		return drives.GroupDir(where, number), nil
	}
	return datadir.Below(where, drives.GroupDir("/", number)[1:])
}

// GroupConfig returns the configuration of a node's part in group number. name and dirs are the node's name and
// drives.
func GroupConfig(c config.Config, number uint32, name string, dirs []config.Drive) (config.Config, error) {
	var err error
	c.Group = number
	c.Data.Dir = datadir.Layout{Path: c.Data.Dir}.Group(number).Path
	c.Cluster.Name = name
	c.Drives, c.Typed = slices.Clone(dirs), nil
	for i := range c.Drives {
		d := &c.Drives[i]
		d.Path = drives.GroupDir(d.Path, number)
		c.Typed = append(c.Typed, d.Path) // prevents creating the directory on an unmounted disk
	}
	c.Backup.To = slices.Clone(c.Backup.To)
	for i, where := range c.Backup.To {
		if c.Backup.To[i], err = GroupPlace(where, number); err != nil {
			return c, err
		}
	}

	// Clients connect to group 0, whose leader also reports all problems, so doors and notifications are off.
	none := config.Default()
	c.Fuse.Mount, c.Rest.Listen, c.S3.Listen, c.WebDAV.Listen, c.NFS.Listen = "", "off", "off", "off", "off"
	c.NBD.Listen, c.NBD.Socket, c.NineP.Listen, c.NineP.Socket, c.Containerd.Socket = "off", false, "off", false, false
	c.TLS, c.Notify, c.Discovery.Announce = none.TLS, none.Notify, false

	return c, nil
}

// OfflineConfig is GroupConfig for a command that opens a group's directory or drives itself, from the node's
// configuration.
func OfflineConfig(c config.Config, number uint32) (config.Config, error) {
	node := datadir.Layout{Path: c.Data.Dir}
	dirs := slices.DeleteFunc(slices.Clone(c.Drives), func(d config.Drive) bool { return drives.IsURL(d.Path) })
	if len(dirs) == 0 {
		dirs = []config.Drive{config.NewDrive(drives.MainDrive, node.MainDrive())}
	}
	g, err := GroupConfig(c, number, c.Cluster.Name, dirs)
	for _, d := range c.Drives {
		if err == nil && drives.IsURL(d.Path) {
			d.Path, err = GroupPlace(d.Path, number)
			g.Drives = append(g.Drives, d)
		}
	}
	return g, err
}

// GroupsIn returns the sorted numbers of the further groups that have a directory in dataDir or in one of places,
// which are drives or backups. Buckets are not searched. It fails if the data directory cannot be read, but skips
// unreadable places: a dead drive must not prevent a recovery.
func GroupsIn(dataDir string, places []string) ([]uint32, error) {
	numbers, err := datadir.GroupNumbers(datadir.Layout{Path: dataDir}.Groups())
	if err != nil {
		return nil, err
	}
	for _, where := range places {
		if !drives.IsURL(where) {
			found, _ := datadir.GroupNumbers(filepath.Dir(drives.GroupDir(where, 1)))
			numbers = append(numbers, found...)
		}
	}
	slices.Sort(numbers)
	return slices.Compact(numbers), nil
}
