// Package minio converts the users, groups, access keys and policies of a MinIO server to an iam.Import.
//
// It parses the zip file of 'mc admin cluster iam export', and translates policies where MinIO interprets them
// differently from AWS. If a right has no exact counterpart, the result allows less and carries a note. The
// package must not use the iam.Table or any door.
//
// It starts no goroutine.
package minio

import (
	"archive/zip"
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/textfile"
)

// maxFile bounds one unpacked file of an export, in bytes.
const maxFile = 64 << 20

// export is the content of the zip file.
type export struct {
	policies map[string]json.RawMessage
	users    map[string]user
	groups   map[string]group
	accounts map[string]serviceAccount

	userPolicies, groupPolicies, externalPolicies map[string]mapping
}

type user struct {
	SecretKey string `json:"secretKey"`
	Status    status `json:"status"`
}

type group struct {
	Members []string `json:"members"`
	Status  status   `json:"status"`
}

// mapping lists the policies attached to a user or group, separated by commas.
type mapping struct {
	Policy string `json:"policy"`
}

type serviceAccount struct {
	Parent      string          `json:"parent"`
	SecretKey   string          `json:"secretKey"`
	Status      status          `json:"status"`
	Name        string          `json:"name"`
	Description string          `json:"description"`
	Expiration  time.Time       `json:"expiration"` // the start of 1970: never
	Policy      json.RawMessage `json:"sessionPolicy"`
	Claims      struct {
		Policy  []byte      `json:"sessionPolicy"`
		Expires json.Number `json:"exp"`
	} `json:"claims"`
}

type status string

// enabled treats an unknown status as disabled.
func (s status) enabled() bool { return s == "enabled" || s == "on" }

// expires returns the earlier of Expiration and the exp claim, or zero if neither is set.
func (a *serviceAccount) expires() (end time.Time) {
	if a.Expiration.Unix() > 0 {
		end = a.Expiration
	}
	if n, err := a.Claims.Expires.Float64(); err == nil && n > 0 {
		if claimed := time.Unix(int64(n), 0).UTC(); end.IsZero() || claimed.Before(end) {
			end = claimed
		}
	}
	return end
}

// policy returns the account's session policy, or nil if it inherits all rights of its user.
func (a *serviceAccount) policy() []byte {
	for _, text := range [][]byte{a.Policy, a.Claims.Policy} {
		var d document
		if len(text) > 0 && (json.Unmarshal(text, &d) != nil || d.Version != "" || d.ID != "" || d.Statement != nil) {
			return text
		}
	}
	return nil
}

func readExport(file []byte) (*export, error) {
	z, err := zip.NewReader(bytes.NewReader(file), int64(len(file)))
	if err != nil {
		return nil, fsapi.Errorf(fsapi.Invalid, "this is no zip file (%w): 'mc admin cluster iam export ALIAS' writes the one that is needed", err)
	}
	e := new(export)
	// Groups and mappings are required even if empty: without them, a Deny would be missing.
	err = errors.Join(
		readFile(z, "policies", &e.policies), readFile(z, "users", &e.users), readFile(z, "groups", &e.groups),
		readFile(z, "user_mappings", &e.userPolicies), readFile(z, "group_mappings", &e.groupPolicies), readFile(z, "svcaccts", &e.accounts),
	)
	if more := readFile(z, "stsuser_mappings", &e.externalPolicies); !errors.Is(more, fs.ErrNotExist) {
		err = errors.Join(err, more)
	}
	if err != nil {
		return nil, fsapi.Errorf(fsapi.Invalid, "this is not a whole file of 'mc admin cluster iam export': %v", err.Error())
	}
	return e, nil
}

func readFile[T any](z *zip.Reader, name string, to *map[string]T) error {
	name = "iam-assets/" + name + ".json"
	f, err := z.Open(name)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	text, err := io.ReadAll(io.LimitReader(f, maxFile))
	if err == nil {
		if err = json.Unmarshal(text, to); err != nil {
			err = textfile.JSONError(text, 0, err)
		}
	}
	return fsapi.Wrap(fsapi.Invalid, err, "read "+name)
}
