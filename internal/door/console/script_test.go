package console

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/strakefs/strake/test/harness"
)

// The requests of the pages say of which volume they are also where URLSearchParams has no
// size, as before Safari 17, and errors are told whoever writes them.
func TestRequestsOfPages(t *testing.T) {
	node := harness.Tool(t, "node")
	script, err := embedded.ReadFile("pages/api.js")
	if err != nil {
		t.Fatal(err)
	}
	refusal, err := embedded.ReadFile("pages/refusal.js")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	for name, text := range map[string]string{"api.mjs": string(script), "refusal.js": string(refusal),
		"package.json": `{"type": "module"}`, "ask.js": "export let ask // it needs a browser", "test.mjs": `
import assert from 'node:assert'
import { get } from './api.mjs'
delete URLSearchParams.prototype.size
let asked
globalThis.fetch = async url => { asked = url; return new Response('{}') }
await get('admin/trash', { volume: 'photos', path: '' })
assert.equal(asked, '/v1/admin/trash?volume=photos')
for (const [body, message] of [['{"message":"why"}', 'why'], ['no policy allows it\n', 'no policy allows it'], ['<html>', 'The server answered with 403']]) {
  globalThis.fetch = async () => new Response(body, { status: 403 })
  await assert.rejects(get('status'), { message })
}
`} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if out, err := exec.Command(node, filepath.Join(dir, "test.mjs")).CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}
