package device

import "os/exec"

// findProgram returns the path of an administration tool, or "". The PATH of ordinary users lacks the sbin
// directories.
func findProgram(name string) string {
	for _, dir := range []string{"", "/usr/local/sbin/", "/usr/sbin/", "/sbin/"} {
		if path, err := exec.LookPath(dir + name); err == nil {
			return path
		}
	}
	return ""
}
