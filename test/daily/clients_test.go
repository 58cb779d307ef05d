//go:build linux

package daily

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/test/s3sign"
)

// doSteps runs steps in order, and fails the test if one is refused.
type doSteps func(*testing.T, []step)

// client is one person at one door.
type client struct {
	who     *person
	door    string
	do      doSteps
	restore doSteps // the door's own way, or else the console's
	lacks   []verb
}

// writesInPlace is the one difference between doors: a program overwrites a file for all its hard links, while an upload
// replaces one name.
func (c *client) writesInPlace() bool { return c.door == "mount" || c.door == "SMB" }

func (h *household) clients() (list []client) {
	for _, who := range []*person{&h.owner, &h.admin, &h.member} {
		rest := h.rest(who)
		list = append(list,
			client{who, "REST", rest, rest, nil},
			client{who, "WebDAV", h.webDAV(who), rest, []verb{link}},
			client{who, "S3", h.s3(who), rest, []verb{link, move, copyFolder, removeTree}})
		if who == &h.owner { // the command line takes no password, and SMB no token
			list = append(list,
				client{who, "mount", h.inMount(h.mount, asOwner), rest, nil},
				client{who, "command line", h.commandLine, h.commandLine, []verb{link}})
		} else {
			list = append(list,
				client{who, "mount", h.inMount(who.mount, nil), rest, nil},
				client{who, "SMB", h.smb(who), rest, []verb{copyFolder}})
		}
	}
	return list
}

// inMount uses the usual programs. A plain cp -r applies the umask to directories in spite of a default ACL, on any file system.
func (h *household) inMount(dir string, as *syscall.Credential) doSteps {
	programs := map[verb]string{mkdir: "mkdir", link: "ln", move: "mv", copyFile: "cp", copyFolder: "cp -r --preserve=mode", remove: "rm", removeTree: "rm -r"}
	return func(t *testing.T, steps []step) {
		var commands []string
		for _, s := range steps {
			switch {
			case s.verb == put:
				commands = append(commands, "cat "+h.source(t, s.to)+" >."+s.path)
			case s.to == "":
				commands = append(commands, programs[s.verb]+" ."+s.path)
			default:
				commands = append(commands, programs[s.verb]+" ."+s.path+" ."+s.to)
			}
		}
		h.shell(t, dir, as, append(commands, "sync ."))
	}
}

func (h *household) commandLine(t *testing.T, steps []step) {
	commands := map[verb]string{mkdir: "mkdir", move: "mv", copyFile: "cp", copyFolder: "cp", remove: "rm", removeTree: "rm -r", restore: "trash restore"}
	for _, s := range steps {
		if s.verb == put {
			h.run(t, "put", h.source(t, s.to), s.path)
		} else {
			h.run(t, strings.Fields(commands[s.verb]+" "+s.path+" "+s.to)...)
		}
	}
}

func (h *household) smb(who *person) doSteps {
	names := map[verb]string{mkdir: "mkdir", link: "hardlink", move: "rename", copyFile: "scopy", remove: "rm", removeTree: "deltree"}
	return func(t *testing.T, steps []step) {
		var commands []string
		for _, s := range steps {
			if s.verb == put {
				commands = append(commands, "put "+h.source(t, s.to)+" "+strings.ReplaceAll(s.path, "/", `\`))
			} else {
				commands = append(commands, strings.ReplaceAll(names[s.verb]+" "+s.path+" "+s.to, "/", `\`))
			}
		}
		out, err := smbclient(who, strings.Join(commands, ";")).CombinedOutput()
		if err != nil || bytes.Contains(out, []byte("NT_STATUS")) {
			t.Fatalf("smbclient: %v\n%s", err, out)
		}
		h.shell(t, "/run/strake-samba", nil, []string{"sync -f *"}) // a mount may defer changes
	}
}

func smbclient(who *person, commands string) *exec.Cmd {
	return exec.Command("smbclient", "//127.0.0.1/strake", "-U", who.name+"%"+password, "-c", commands)
}

// send makes a request that must succeed. header has names and values in turn.
func send(t *testing.T, sign func(*http.Request) error, method, url, body string, header ...string) []byte {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
	must(t, err)
	for i := 0; i < len(header); i += 2 {
		req.Header.Set(header[i], header[i+1])
	}
	must(t, sign(req))
	resp, err := http.DefaultClient.Do(req)
	must(t, err)
	defer resp.Body.Close()
	answer, err := io.ReadAll(resp.Body)
	if must(t, err); resp.StatusCode >= http.StatusMultiStatus {
		t.Fatalf("%s %s %.100s: %s: %s", method, url, body, resp.Status, answer)
	}
	return answer
}

// sign authenticates a request to REST or WebDAV.
func (who *person) sign(req *http.Request) error {
	if who.token != "" {
		req.Header.Set("Authorization", "Bearer "+who.token)
	} else {
		req.SetBasicAuth(who.name, password)
	}
	return nil
}

func (h *household) rest(who *person) doSteps {
	return func(t *testing.T, steps []step) {
		post := func(route string, req any) {
			body, err := json.Marshal(req)
			must(t, err)
			var result apiv1.SelectionResult
			must(t, json.Unmarshal(send(t, who.sign, http.MethodPost, restURL+route, string(body), "Content-Type", "application/json"), &result))
			if len(result.Failed) > 0 {
				t.Fatalf("%s %s: %+v", route, body, result.Failed)
			}
		}
		for _, s := range steps {
			transfer := apiv1.TransferReq{Paths: []string{s.path}, To: path.Dir(s.to), Name: path.Base(s.to)}
			switch s.verb {
			case put:
				send(t, who.sign, http.MethodPut, restURL+"/v1/files"+s.path, s.to)
			case mkdir, link:
				post("/v1/batch", api.Batch{Ops: []api.BatchOp{{Op: string(s.verb), Path: s.path, To: s.to}}})
			case move:
				post("/v1/move", transfer)
			case copyFile, copyFolder:
				post("/v1/copy", transfer)
			case remove, removeTree:
				post("/v1/delete", apiv1.Selection{Paths: []string{s.path}})
			case restore:
				post("/v1/admin/trash/restore", api.TrashRestore{Path: s.path})
			}
		}
	}
}

func (h *household) webDAV(who *person) doSteps {
	methods := map[verb]string{mkdir: "MKCOL", move: "MOVE", copyFile: "COPY", copyFolder: "COPY", remove: http.MethodDelete, removeTree: http.MethodDelete}
	return func(t *testing.T, steps []step) {
		for _, s := range steps {
			switch {
			case s.verb == put:
				send(t, who.sign, http.MethodPut, davURL+s.path, s.to)
			case s.to == "":
				send(t, who.sign, methods[s.verb], davURL+s.path, "")
			default:
				send(t, who.sign, methods[s.verb], davURL+s.path, "", "Destination", davURL+s.to)
			}
		}
	}
}

func (h *household) s3(who *person) doSteps {
	sign := s3sign.Signer{ID: who.key.ID, Secret: who.key.Secret}.S3
	return func(t *testing.T, steps []step) {
		for _, s := range steps {
			switch s.verb {
			case put:
				send(t, sign, http.MethodPut, s3URL+s.path, s.to)
			case mkdir:
				send(t, sign, http.MethodPut, s3URL+s.path+"/", "")
			case copyFile:
				send(t, sign, http.MethodPut, s3URL+s.to, "", "X-Amz-Copy-Source", s.path)
			case remove:
				send(t, sign, http.MethodDelete, s3URL+s.path, "")
			}
		}
	}
}

// source returns a local file with a content.
func (h *household) source(t *testing.T, content string) string {
	name := filepath.Join(h.dir, fmt.Sprint("source", len(content)))
	if !h.sources[name] {
		write(t, name, content)
		h.sources[name] = true
	}
	return name
}
