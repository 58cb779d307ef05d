package csi

import (
	"maps"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/strakefs/strake/internal/client/kernelmount"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// Values of the parameter onDelete.
const (
	onDeleteTrash = "trash"
	onDeletePurge = "delete"
)

// FUSE is the protocol of volumes that are mounted through Options.Mounter.
const FUSE = "fuse"

// Protocols lists the protocols with which a node can mount a filesystem volume.
var Protocols = []string{FUSE, kernelmount.NFS, kernelmount.NineP}

// sidecarPrefix starts the parameters that the Kubernetes sidecars add, such as the name of the claim.
const sidecarPrefix = "csi.storage.k8s.io/"

// parameters holds the parsed parameters of a storage class, and is stored in the volume's record. Only the
// storage policy can be changed once the volume exists.
type parameters struct {
	Volume   string `json:"volume,omitempty"`   // the Strake volume
	Protocol string `json:"protocol,omitempty"` // if the class names none, the controller sets it at creation
	OnDelete string `json:"on_delete,omitempty"`
	Mode     string `json:"mode,omitempty"` // octal mode of the root directory
	UID      uint32 `json:"uid,omitempty"`
	GID      uint32 `json:"gid,omitempty"`
	Policy   string `json:"policy,omitempty"` // in the syntax of `strake policy set`

	// For holds the parameters from the sidecars, without sidecarPrefix.
	For map[string]string `json:"for,omitempty"`
}

// parameterParsers has a parser for each parameter that is not a key of the storage policy. A parser returns ""
// on success, and otherwise a description of the valid values.
var parameterParsers = map[string]func(p *parameters, v string) (want string){
	"volume": func(p *parameters, v string) string {
		p.Volume = v
		return wantIf(v != "" && !strings.Contains(v, "/"), "the name of a Strake volume")
	},
	"protocol": func(p *parameters, v string) string {
		p.Protocol = v
		return wantIf(slices.Contains(Protocols, v), strings.Join(Protocols, ", "))
	},
	"onDelete": func(p *parameters, v string) string {
		p.OnDelete = v
		return wantIf(v == onDeleteTrash || v == onDeletePurge, "trash or delete")
	},
	"mode": func(p *parameters, v string) string {
		n, err := strconv.ParseUint(v, 8, 32)
		p.Mode = v
		return wantIf(err == nil && n <= 0o7777, "an octal mode such as 0770")
	},
	"uid": func(p *parameters, v string) string { return parseUint32(&p.UID, v) },
	"gid": func(p *parameters, v string) string { return parseUint32(&p.GID, v) },
}

func wantIf(ok bool, want string) string {
	if ok {
		return ""
	}
	return want
}

func parseUint32(n *uint32, v string) string {
	u, err := strconv.ParseUint(v, 10, 32)
	*n = uint32(u)
	return wantIf(err == nil, "a number")
}

// parameterNames returns the sorted names of all parameters.
func parameterNames() []string {
	names := slices.AppendSeq(policy.Keys(), maps.Keys(parameterParsers))
	slices.Sort(names)
	return names
}

// parseParameters parses the parameters of a storage class and the mutable parameters, which take precedence.
// volume is the default Strake volume. It returns fsapi.Invalid for an unknown name or an invalid value.
func parseParameters(class, mutable map[string]string, volume string) (parameters, error) {
	p := parameters{Volume: volume, OnDelete: onDeleteTrash, Mode: "0777"}
	if _, err := parsePolicy(mutable, policy.Keys()); err != nil {
		return p, err
	}
	keys := map[string]string{}
	for name, v := range class {
		read := parameterParsers[name]
		switch {
		case strings.HasPrefix(name, sidecarPrefix):
			if p.For == nil {
				p.For = map[string]string{}
			}
			p.For[strings.TrimPrefix(name, sidecarPrefix)] = v
		case read != nil:
			if want := read(&p, v); want != "" {
				return p, fsapi.Errorf(fsapi.Invalid, "parameter %s=%s: give %s", name, v, want)
			}
		default:
			keys[name] = v
		}
	}
	maps.Copy(keys, mutable)
	var err error
	p.Policy, err = parsePolicy(keys, parameterNames())
	return p, err
}

// parsePolicy validates policy keys and joins them in the syntax of `strake policy set`. It returns "" if there
// are none. names is listed in the error for an unknown key.
func parsePolicy(keys map[string]string, names []string) (string, error) {
	var parts []string
	for name, v := range keys {
		if !slices.Contains(policy.Keys(), name) {
			return "", fsapi.Errorf(fsapi.Invalid, "there is no parameter %s: there are %s", name, strings.Join(names, ", "))
		}
		if i := strings.IndexFunc(v, unicode.IsSpace); i >= 0 && strings.Contains(v[i:], "=") { // would inject another key
			return "", fsapi.Errorf(fsapi.Invalid, "parameter %s=%q: write it without blanks", name, v)
		}
		parts = append(parts, name+"="+v)
	}
	if len(parts) == 0 { // callers must not apply an empty change, which clears the policy
		return "", nil
	}
	slices.Sort(parts)
	text := strings.Join(parts, " ")
	_, err := policy.ParseChange(text)
	return text, err
}

// satisfies reports whether an existing volume with parameters p satisfies a request with parameters o. It
// ignores the policy, which may have been modified since.
func (p *parameters) satisfies(o *parameters) bool {
	return p.Volume == o.Volume && (p.Protocol == o.Protocol || o.Protocol == "") &&
		p.OnDelete == o.OnDelete && p.Mode == o.Mode && p.UID == o.UID && p.GID == o.GID
}

// mode returns the permission bits of the volume's root directory.
func (p *parameters) mode() uint32 {
	n, _ := strconv.ParseUint(p.Mode, 8, 32) // validated by parseParameters
	return uint32(n)
}
