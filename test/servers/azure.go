package servers

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"testing"

	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob"

	"github.com/strakefs/strake/test/harness"
)

// AzureServer is a running server that speaks the protocol of Azure Blob
// Storage.
type AzureServer struct {
	Endpoint         string // URL of the account's blob service
	Account, Key     string
	ConnectionString string
}

// Azure starts Azurite in memory, with the account that is built into it. That takes
// seconds, so the test is not in the fast tier.
func Azure(t testing.TB) *AzureServer {
	t.Helper()
	harness.Slow(t)
	script := Find(t, filepath.Join("azurite", "node_modules", "azurite", "dist", "src", "blob", "main.js"))
	node := harness.Tool(t, "node")
	port := freePort(t)
	s := &AzureServer{
		Endpoint: "http://" + net.JoinHostPort(host(), port) + "/devstoreaccount1", Account: "devstoreaccount1",
		// The well-known key of Azurite and the emulator before it.
		Key: "Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw==",
	}
	s.ConnectionString = s.connection(s.Endpoint)
	start(t, port, node, "--require", withoutGC(t, script), script, "--blobHost", host(), "--blobPort", port,
		"--inMemoryPersistence", "--silent", "--skipApiVersionCheck", "--disableTelemetry")
	return s
}

// withoutGC returns a module that postpones the garbage collection of the Azurite in script by a day. It would run every ten
// minutes, take quadratic time, and answer no request meanwhile. Azurite has no option for it.
func withoutGC(t testing.TB, script string) string {
	t.Helper()
	module := filepath.Join(t.TempDir(), "without-gc.cjs")
	text := fmt.Sprintf(`const constants = require(%q);
if (!constants.DEFAULT_GC_INTERVAL_MS) throw new Error("Azurite has no DEFAULT_GC_INTERVAL_MS any more");
constants.DEFAULT_GC_INTERVAL_MS = 24 * 60 * 60 * 1000;
`, filepath.Join(filepath.Dir(script), "utils", "constants.js"))
	if err := os.WriteFile(module, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return module
}

// connection is the connection string of an endpoint.
func (s *AzureServer) connection(endpoint string) string {
	return fmt.Sprintf("DefaultEndpointsProtocol=http;AccountName=%s;AccountKey=%s;BlobEndpoint=%s;", s.Account, s.Key, endpoint)
}

// Container makes an empty container.
func (s *AzureServer) Container(t testing.TB, name string) {
	t.Helper()
	c, err := azblob.NewClientFromConnectionString(s.ConnectionString, nil)
	if err == nil {
		_, err = c.CreateContainer(t.Context(), name, nil)
	}
	if err != nil {
		t.Fatal(err)
	}
}
