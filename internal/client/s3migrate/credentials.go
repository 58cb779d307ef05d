package s3migrate

import (
	"cmp"
	"encoding/json"
	"path/filepath"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/textfile"
)

// FromVariables returns a Server for address, with credentials from the AWS_* variables or else from
// MINIO_ROOT_*.
func FromVariables(address string, get func(name string) string) (Server, error) {
	for _, names := range [][3]string{
		{"AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"},
		{"MINIO_ROOT_USER", "MINIO_ROOT_PASSWORD", ""},
	} {
		if id, secret := get(names[0]), get(names[1]); id != "" && secret != "" {
			return Server{URL: address, AccessKey: id, SecretKey: secret, SessionToken: get(names[2]), Region: get("AWS_REGION")}, nil
		}
	}
	return Server{}, fsapi.Errorf(fsapi.Invalid, "the keys of the source are missing: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, "+
		"or MINIO_ROOT_USER and MINIO_ROOT_PASSWORD, in the environment or in the file of --keys-file")
}

// FromFile is FromVariables with the lines NAME=VALUE of a file, such as /etc/default/minio.
func FromFile(address, file string) (Server, error) {
	text, err := textfile.Read(file)
	if err != nil {
		return Server{}, err
	}
	variables := map[string]string{}
	for line := range strings.Lines(string(textfile.Decode(text))) {
		name, value, _ := strings.Cut(strings.TrimPrefix(strings.TrimSpace(line), "export "), "=")
		value = strings.TrimSpace(value)
		if n := len(value); n >= 2 && value[0] == value[n-1] && (value[0] == '"' || value[0] == '\'') {
			value = value[1 : n-1]
		}
		variables[strings.ToUpper(strings.TrimSpace(name))] = value
	}
	return FromVariables(address, func(name string) string { return variables[name] })
}

// FromAlias returns the server that mc knows by a name: from the variable MC_HOST_name, or from mc's config.json.
func FromAlias(name string, getenv func(name string) string) (Server, error) {
	if text := getenv("MC_HOST_" + name); text != "" {
		scheme, rest, _ := strings.Cut(text, "://")
		at := strings.LastIndexByte(rest, '@')
		keys := append(strings.SplitN(rest[:max(at, 0)], ":", 3), "")
		if len(keys) < 3 {
			return Server{}, fsapi.Errorf(fsapi.Invalid, "write MC_HOST_%s as https://ACCESS_KEY:SECRET_KEY@HOST:PORT", name)
		}
		return Server{URL: scheme + "://" + rest[at+1:], AccessKey: keys[0], SecretKey: keys[1], SessionToken: keys[2]}, nil
	}
	file := filepath.Join(cmp.Or(getenv("MC_CONFIG_DIR"), filepath.Join(getenv("HOME"), ".mc")), "config.json")
	var config struct {
		Aliases map[string]struct{ URL, AccessKey, SecretKey, SessionToken string }
	}
	text, err := textfile.Read(file)
	if err == nil {
		err = json.Unmarshal(textfile.Decode(text), &config)
	}
	if err != nil {
		return Server{}, fsapi.Errorf(fsapi.Invalid, "the aliases of mc cannot be read (%v): set MC_CONFIG_DIR, or use --from", err)
	}
	a := config.Aliases[name]
	if a.AccessKey == "" {
		return Server{}, fsapi.Errorf(fsapi.Invalid, "%s has no alias %q with keys: mc alias list shows the aliases", file, name)
	}
	return Server{URL: a.URL, AccessKey: a.AccessKey, SecretKey: a.SecretKey, SessionToken: a.SessionToken}, nil
}
