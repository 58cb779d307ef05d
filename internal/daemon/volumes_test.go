package daemon

import (
	"fmt"
	"net/http"
	"sync"
	"testing"
)

// Drivers on several machines create the same volume at once, and use it whether they won or not.
func TestVolumeThatExistsCanBeUsed(t *testing.T) {
	t.Parallel()
	r := newTokenRig(t)
	rest, token := r.s.restURL(), r.token("drivers", "admin")
	for i := range 5 {
		name := fmt.Sprint("claims", i)
		var drivers sync.WaitGroup
		for range 8 {
			drivers.Go(func() {
				created, text := r.ask(token, "POST", rest+"/v1/admin/volumes", `{"name": "`+name+`"}`)
				if created != http.StatusOK && created != http.StatusConflict {
					t.Errorf("create %s: %d %s", name, created, text)
				}
				if status, text := r.ask(token, "GET", rest+"/v1/ls/?volume="+name, ""); status != http.StatusOK {
					t.Errorf("list %s after its creation answered %d: %d %s", name, created, status, text)
				}
			})
		}
		drivers.Wait()
	}
}
