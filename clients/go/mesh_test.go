package authmesh

import (
	"crypto/tls"
	"net/http"
	"runtime"
	"strings"
	"testing"
)

// goroutines returns the stack of each goroutine by its ID.
func goroutines() map[string]string {
	buffer := make([]byte, 1<<20)
	stacks := map[string]string{}
	for stack := range strings.SplitSeq(string(buffer[:runtime.Stack(buffer, true)]), "\n\n") {
		stacks[strings.Fields(stack)[1]] = stack
	}
	return stacks
}

// The node stays up, so its goroutines end only if the mesh closes every connection.
func TestCloseEndsAllWorkAndLeaksNoGoroutine(t *testing.T) {
	node := newNode(t)
	before := goroutines()
	f := followNode(t, node)
	watch := f.watch("alice")
	f.signOut(SignOutRequest{Subject: "bob"})

	// Of two connections to each endpoint, one hangs and one is idle.
	node.setVerify(hang)
	running := f.begin(t.Context(), "carol")
	node.awaitCalls(t, 2)
	hasArrived, signingOut := make(chan struct{}), make(chan error, 1)
	node.setSignOut(func(_ http.ResponseWriter, r *http.Request, _ object) {
		close(hasArrived)
		<-r.Context().Done()
	})
	go func() {
		_, err := f.SignOut(t.Context(), SignOutRequest{Subject: "dave"})
		signingOut <- err
	}()
	<-hasArrived
	node.setVerify(replyWith(nil))
	node.setSignOut(replyWith(nil))
	f.expect("erin", nil)
	f.signOut(SignOutRequest{Subject: "bob"})

	f.Close()
	expectEnd(t, watch, ErrClosed)
	expectResult(t, running, ErrClosed)
	expectResult(t, signingOut, ErrClosed)
	f.expect("alice", ErrClosed)
	expectEqual(t, "cause", f.Status().Cause, "the mesh is closed")
	var leaked string
	defer func() {
		if t.Failed() {
			t.Log(leaked)
		}
	}()
	eventually(t, "no goroutine is left", func() bool {
		leaked = ""
		for id, stack := range goroutines() {
			if before[id] == "" {
				leaked += stack + "\n\n"
			}
		}
		return leaked == ""
	})
}

func TestFollowRejectsAnInvalidConfig(t *testing.T) {
	for _, test := range []struct {
		want  string
		spoil func(*Config)
	}{
		{"Nodes is empty", func(c *Config) { c.Nodes = nil }},
		{"Nodes[0]", func(c *Config) { c.Nodes = []string{"user:password@127.0.0.1:8400"} }},
		{"Nodes[0]", func(c *Config) { c.Nodes = []string{c.Nodes[0] + "," + c.Nodes[0]} }},
		{"Nodes[0] is empty", func(c *Config) { c.Nodes = strings.Split("", ",") }},
		{"Client", func(c *Config) { c.Client = "" }},
		{"Secret", func(c *Config) { c.Secret = "\n" }},
		{"CacheSize", func(c *Config) { c.CacheSize = -1 }},
		{"https://", func(c *Config) { c.TLS = &tls.Config{} }},
	} {
		config := Config{Nodes: []string{newNode(t).URL}, Client: "dev", Secret: "secret"}
		test.spoil(&config)
		_, err := Follow(config)
		expectContains(t, err, test.want)
		expectEqual(t, "the error has the password", strings.Contains(err.Error(), "password"), false)
	}
}
