//go:build (linux || darwin) && !clientonly

package main

import (
	"os"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/client/mount"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/textfile"
)

// secretEnv holds the secret of --user if there is no --secret-file.
const secretEnv = "STRAKE_SECRET"

// secret returns the secret of --user. It returns "" without that flag, and for a saved server, whose client has
// its own.
func (c *mountCmd) secret() (string, error) {
	if c.User == "" || c.saved != nil {
		return "", nil
	}
	secret := os.Getenv(secretEnv)
	if c.SecretFile != "" {
		b, err := textfile.Read(c.SecretFile)
		if err != nil {
			return "", fsapi.Wrap(fsapi.Invalid, err, "read the secret")
		}
		secret = textfile.Value(b)
	}
	if secret == "" {
		return "", fsapi.Errorf(fsapi.Invalid, "--user %s needs a secret: write it into a file, and name that with --secret-file", c.User)
	}
	return secret, nil
}

// localUser determines the local owner of the files in a user's mount, and returns the remaining mount options.
// The owner is the user who runs the command, or who called sudo(8), unless the options uid= and gid= override
// that.
func localUser(options string) (u *mount.LocalUser, rest string, err error) {
	u = &mount.LocalUser{Uid: uint32(os.Getuid()), Gid: uint32(os.Getgid()), Private: true}
	words := strings.Split(options, ",")
	if uid, gid := os.Getenv("SUDO_UID"), os.Getenv("SUDO_GID"); u.Uid == 0 && uid != "" && gid != "" {
		words = append([]string{"uid=" + uid, "gid=" + gid}, words...)
	}
	ids := map[string]*uint32{"uid": &u.Uid, "gid": &u.Gid}
	var others []string
	for _, word := range words {
		name, value, _ := strings.Cut(strings.TrimSpace(word), "=")
		if ids[name] == nil {
			u.Private = u.Private && name != "allow_other"
			others = append(others, word)
			continue
		}
		n, err := strconv.ParseUint(value, 10, 32)
		if err != nil {
			return nil, "", fsapi.Errorf(fsapi.Invalid, "mount option %s needs a number: id(1) prints it", word)
		}
		*ids[name] = uint32(n)
	}
	return u, strings.Join(others, ","), nil
}
