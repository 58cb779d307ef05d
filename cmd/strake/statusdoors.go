package main

import (
	"fmt"
	"strings"

	"github.com/strakefs/strake/internal/core/api"
)

// shownMounts is the maximum number of mounts that status lists per door.
const shownMounts = 5

// doorLines returns a line of status for each door (protocol frontend) that has connections, locks or mounts.
func doorLines(doors []api.Door) (lines []string) {
	for _, d := range doors {
		if d.Connections == 0 && len(d.Mounts) == 0 && d.Locks == 0 {
			continue
		}
		var parts []string
		if d.Connections > 0 {
			parts = append(parts, number(int64(d.Connections), "connection"))
		}
		if d.Locks > 0 {
			parts = append(parts, number(int64(d.Locks), "lock"))
		}
		for i, m := range d.Mounts {
			if i == shownMounts {
				parts = append(parts, fmt.Sprintf("%d more", len(d.Mounts)-i))
				break
			}
			parts = append(parts, mountText(m))
		}
		lines = append(lines, d.Name+": "+strings.Join(parts, ", "))
	}
	return lines
}

// mountText formats a mounted path with its mount point or client.
func mountText(m api.DoorMount) string {
	switch {
	case m.Dir != "":
		return m.Path + " at " + m.Dir
	case m.Client != "":
		return m.Path + " by " + m.Client
	}
	return m.Path + " by this machine"
}
