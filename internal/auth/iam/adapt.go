package iam

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Administrate is the policy action that allows administering the server.
const Administrate = "strake:Administrate"

// inertPrefix turns a MinIO admin action into one that every release can parse and that no door checks.
const inertPrefix = "strake:minio-"

// AdministersMinIO reports whether an action, or a pattern, belongs to MinIO's admin API or its KMS.
func AdministersMinIO(action string) bool {
	service, _, _ := strings.Cut(strings.ToLower(action), ":")
	return service == "admin" || service == "kms"
}

// fields is a JSON object that can be edited without decoding its values. Keys match case-insensitively, as
// they do in the policy parser.
type fields map[string]json.RawMessage

func (f fields) set(name string, list []string) {
	f.remove(name)
	f[name], _ = json.Marshal(list) // strings can always be encoded
}

func (f fields) remove(name string) {
	for have := range f {
		if strings.EqualFold(have, name) {
			delete(f, have)
		}
	}
}

// adapter holds the state of one call of Adapt.
type adapter struct {
	bucket      string
	changed     bool
	deniesAdmin bool // a statement denies one of MinIO's admin actions
	notes       []string
}

// Adapt rewrites a policy that names MinIO-specific actions so that it can be stored. bucket is empty for an
// identity policy.
//
// Earlier releases fail to start if a stored policy has admin: or kms: actions, so these are renamed to actions
// without effect. An identity policy that denied any of them also denies Administrate. notes explains the
// changes to the user. Any other text, valid or not, is returned unchanged.
func Adapt(text []byte, bucket string) (adapted []byte, notes []string) {
	var doc rawDocument
	if len(text) > MaxDocument || readDocument(text, &doc) != nil {
		return text, nil
	}
	list := []json.RawMessage{doc.Statement}
	if len(doc.Statement) > 0 && doc.Statement[0] == '[' && json.Unmarshal(doc.Statement, &list) != nil {
		return text, nil
	}
	a := adapter{bucket: bucket}
	for i := range list {
		var err error
		if list[i], err = a.statement(list[i]); err != nil {
			return text, nil
		}
	}
	if !a.changed {
		return text, a.notes
	}
	if a.deniesAdmin && bucket == "" { // unconditional, because Administrate is checked without condition keys
		list = append(list, json.RawMessage(`{"Effect":"Deny","Action":"`+Administrate+`","Resource":"*"}`))
		a.note("it denies a part of MinIO's administration, and so denies " + Administrate)
	}
	adapted, err := json.Marshal(struct {
		Version   string `json:",omitempty"`
		ID        string `json:"Id,omitempty"`
		Statement []json.RawMessage
	}{doc.Version, doc.ID, list})
	if err != nil {
		return text, nil
	}
	return adapted, a.notes
}

func (a *adapter) note(text string) {
	if !slices.Contains(a.notes, text) {
		a.notes = append(a.notes, text)
	}
}

func (a *adapter) statement(text json.RawMessage) (json.RawMessage, error) {
	var s rawStatement
	var f fields
	if decodeStrict(text, &s) != nil || json.Unmarshal(text, &f) != nil {
		return nil, fsapi.Invalid
	}
	name, list := "Action", s.Action
	if len(list) == 0 {
		name, list = "NotAction", s.NotAction
	}
	actions := a.actions(list, (s.Effect == "Deny") == (name == "Action"))
	if slices.Equal(actions, list) {
		return text, nil
	}
	a.changed = true
	if slices.ContainsFunc(list, AdministersMinIO) {
		if name == "NotAction" && s.Effect == "Allow" {
			actions = append(actions, Administrate)
		}
		a.deniesAdmin = a.deniesAdmin || name == "Action" && s.Effect == "Deny"
	}
	if len(s.Resource)+len(s.NotResource) == 0 && !slices.ContainsFunc(s.Action, func(p string) bool { return !AdministersMinIO(p) }) && name == "Action" {
		f.set("Resource", []string{a.anyResource()})
	}
	f.set(name, actions)
	return json.Marshal(f)
}

func (a *adapter) anyResource() string {
	if a.bucket == "" {
		return "*"
	}
	return arnPrefix + a.bucket
}

// actions rewrites a list of actions. withheld is true if the statement denies them, or excludes them from an
// Allow.
func (a *adapter) actions(list []string, withheld bool) (out []string) {
	const putCORS = "s3:PutBucketCORS"
	for _, action := range list {
		name := strings.TrimPrefix(strings.ToLower(action), "s3:")
		switch {
		case AdministersMinIO(action):
			a.note(fmt.Sprintf("%s has no effect here, and is stored as %s", action, inertPrefix+action))
			action = inertPrefix + action
		case name == "deletebucketcors" && withheld:
			if !slices.ContainsFunc(list, func(p string) bool { return Covers(p, putCORS) }) {
				a.note(putCORS + " was added to " + action + ": it governs the deletion of CORS rules here")
				out = append(out, putCORS)
			}
		case slices.Contains(strings.Fields(strings.ToLower(minioActions)), name):
			a.note(action + " allows nothing by itself here")
		}
		out = append(out, action)
	}
	return out
}
