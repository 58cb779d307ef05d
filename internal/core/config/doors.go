package config

import (
	"slices"
	"strings"
)

// Doors returns the section names of the protocol frontends that can listen on the network.
func Doors() []string { return []string{"rest", "s3", "webdav", "nfs", "nbd", "ninep"} }

// ListenOf returns a door's listen address: HOST:PORT or "auto". It returns "" if the door is off or unknown.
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

// doorKeys returns the keys that a door reads only when it opens. They exclude exports, the certificates of
// [tls] and s3.cors_origins, whose changes a running door picks up.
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

// Shares reports whether a shared setting affects how a door opens, directly or through [tls]. Such a setting
// may have been meant for another machine, so it must not prevent this server from starting.
func (c *Config) Shares(door string) bool {
	keys := c.doorKeys(door)
	for key, origin := range c.Origins {
		if origin == FromShared && (slices.Contains(keys, key) || strings.HasPrefix(key, "tls.") && slices.Contains(keys, "tls.mode")) {
			return true
		}
	}
	return false
}
