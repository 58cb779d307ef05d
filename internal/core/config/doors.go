package config

import (
	"slices"
	"strings"
)

// Doors are the sections of the doors that can listen on the network.
func Doors() []string { return []string{"rest", "s3", "webdav", "nfs", "nbd", "ninep"} }

// ListenOf is where the door of a section listens: HOST:PORT, auto, or "" if it is off or no door.
func (c *Config) ListenOf(door string) string {
	if !slices.Contains(Doors(), door) {
		return ""
	}
	at := c.field(door + ".listen").String()
	if at == "off" || at == "auto" && (c.Rest.Listen == "off" || c.Rest.Listen == "") {
		return ""
	}
	return at
}

// doorKeys are the keys that a door reads when it opens. It follows exports, the certificates of [tls] and
// s3.cors_origins while it runs.
func (c *Config) doorKeys(door string) []string {
	tables := []string{door}
	switch door {
	case "rest":
		tables = append(tables, "console", "http")
	case "s3":
		tables = append(tables, "webhook", "http")
	case "webdav":
		tables = append(tables, "http")
	}
	keys := slices.DeleteFunc(SharedKeys(), func(key string) bool { return !slices.Contains(tables, sectionOf(key)) || key == "s3.cors_origins" })
	if _, by := c.SecurityOf(door); by == "tls.mode" && c.ListenOf(door) != "" {
		keys = append(keys, by)
	}
	return keys
}

// Reopens reports whether one of Doors, or discovery, must be closed and opened again when the configuration
// changes.
func Reopens(door string, was, now *Config) bool {
	if door == "discovery" { // it announces the REST door
		return was.Discovery != now.Discovery || Reopens("rest", was, now)
	}
	differs := func(key string) bool { return was.Text(key) != now.Text(key) }
	return was.ListenOf(door) != now.ListenOf(door) || slices.ContainsFunc(slices.Concat(was.doorKeys(door), now.doorKeys(door)), differs)
}

// Shares reports whether a shared setting decides how a door opens, or the table tls. Such a setting was
// made for another machine, perhaps, and must not keep this server from starting.
func (c *Config) Shares(door string) bool {
	keys := c.doorKeys(door)
	for key, origin := range c.Origins {
		if origin == FromShared && (slices.Contains(keys, key) || strings.HasPrefix(key, "tls.") && slices.Contains(keys, "tls.mode")) {
			return true
		}
	}
	return false
}
