//go:build linux

package model

import (
	"bytes"
	"encoding/json"
	"net/http"
	"path"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/apiv1"
)

// bySelection makes a step use the routes of the console's Files page. No seed draws it.
const bySelection = "selection"

// doorOf returns the door that copies, moves or removes for a step.
func doorOf(w *world, s step) door {
	if s.how == bySelection {
		return selectionDoor{restDoor{w}}
	}
	return w.doors[s.door]
}

// selectionDoor sends each request to the next node.
type selectionDoor struct{ restDoor }

func (d selectionDoor) post(route string, request, result any) error {
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	req, err := http.NewRequest(http.MethodPost, "http://127.0.0.1:7420"+route, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Authorization", "Bearer "+d.w.secrets.token)
	if body, _, err = exchange(d.w.nextNode(), req); err != nil {
		return err
	}
	return json.Unmarshal(body, result)
}

func (d selectionDoor) change(route string, request any) error {
	var result apiv1.SelectionResult
	if err := d.post(route, request, &result); err != nil || len(result.Failed) == 0 {
		return err
	}
	return streamError(result.Failed[0].Message)
}

func (d selectionDoor) transfer(route, from, to string) error {
	return d.change(route, apiv1.TransferReq{Volume: d.w.volumeName, Paths: []string{from}, To: path.Dir(to), Name: path.Base(to), Conflict: "replace"})
}

func (d selectionDoor) copy(from, to string) error   { return d.transfer("/v1/copy", from, to) }
func (d selectionDoor) rename(from, to string) error { return d.transfer("/v1/move", from, to) }

func (d selectionDoor) remove(p string) error {
	return d.change("/v1/delete", apiv1.Selection{Volume: d.w.volumeName, Paths: []string{p}})
}

// archived stores a selection of one file at one node, and downloads it at the next.
func (d selectionDoor) archived(p string) ([]byte, error) {
	var stored apiv1.StoredSelection
	if err := d.post("/v1/selections", apiv1.Selection{Volume: d.w.volumeName, Paths: []string{path.Base(p)}}, &stored); err != nil {
		return nil, err
	}
	data, err := d.fetch(client.FilePath("/v1/archive", path.Dir(p))+"?volume="+d.w.volumeName+"&selection="+stored.ID, nil)
	if err != nil {
		return nil, err
	}
	return unzip(data, path.Base(p))
}
