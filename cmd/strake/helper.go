package main

import (
	"path/filepath"
	"strings"
)

// helperArgs returns the arguments after the program's name. If that name is mount.fuse.strake or mount.strake,
// mount(8) has called the program as a mount helper, for a line of fstab(5) or for `mount -t fuse.strake`.
// helperArgs then translates the helper's arguments into a 'strake mount' command. Their form is:
//
//	SOURCE DIR [-sfnv] [-N NAMESPACE] [-o OPTIONS] [-t TYPE]
//
// SOURCE is a remote server (https://HOST:PORT or HOST:/VOLUME), the path of a data directory, or any word without
// a slash for the default data directory. The options volume, token_file, secret_file and ca become the flags of
// those names. The option for --user is username, because mount(8) reserves user.
//
// Under the name umount.fuse.strake, the program is the helper of umount(8).
func helperArgs(argv []string) []string {
	if filepath.Base(argv[0]) == "umount.fuse.strake" {
		return append([]string{"spool", "umount", "--"}, argv[1:]...)
	}
	if name := filepath.Base(argv[0]); name != "mount.fuse.strake" && name != "mount.strake" {
		return argv[1:]
	}
	var operands []string
	var options string
	fake := false
	for args := argv[1:]; len(args) > 0; args = args[1:] {
		switch a := args[0]; {
		case (a == "-o" || a == "-t" || a == "-N") && len(args) > 1:
			if args = args[1:]; a == "-o" {
				options = args[0]
			}
		case strings.HasPrefix(a, "-") && len(a) > 1:
			fake = fake || strings.Contains(a, "f")
		default:
			operands = append(operands, a)
		}
	}
	switch {
	case len(operands) != 2:
		return []string{"mount", "--help"}
	case fake: // mount -f: succeed without mounting
		return []string{"version"}
	}
	cmd := []string{"mount"}
	host, volume, elsewhere := strings.Cut(operands[0], ":/")
	switch {
	case strings.Contains(operands[0], "://"):
		cmd = append(cmd, "--server", operands[0])
	case elsewhere && !strings.Contains(host, "/"):
		if cmd = append(cmd, "--server", host); volume != "" {
			cmd = append(cmd, "--volume", volume)
		}
	case strings.Contains(operands[0], "/"):
		cmd = append(cmd, "--data", operands[0])
	}
	flags := map[string]string{"volume": "--volume", "token_file": "--token-file", "ca": "--ca", "username": "--user", "secret_file": "--secret-file"}
	var rest []string
	for o := range strings.SplitSeq(options, ",") {
		if name, value, ok := strings.Cut(o, "="); ok && flags[name] != "" {
			cmd = append(cmd, flags[name], value)
		} else {
			rest = append(rest, o)
		}
	}
	return append(cmd, "--options="+strings.Join(rest, ","), "--", operands[1])
}
