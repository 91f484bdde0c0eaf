package authmesh

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"sync"
	"testing"
)

const clusterScript = "../../tests/support/tools/dev_cluster.py"

// The script stops the nodes when this pipe closes, so the garbage collector must not get it.
var clusterInput io.Closer

// needCluster makes sure that the variables NODES (a list with commas), ISSUER, ADMIN, ADMIN_TOKEN and AUTHMESH_SECRET
// describe running nodes.
func needCluster(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("-short leaves out the tests that need a node")
	}
	if os.Getenv("NODES") != "" {
		return
	}
	if _, err := os.Stat(clusterScript); err != nil {
		t.Skip("only a clone of authmesh can start a node")
	}
	if err := startCluster(); err != nil {
		t.Fatal(err)
	}
}

var startCluster = sync.OnceValue(func() error {
	var log bytes.Buffer
	script := exec.Command("python3", clusterScript)
	script.Stderr = &log
	output, err := script.StdoutPipe()
	if err != nil {
		return err
	}
	if clusterInput, err = script.StdinPipe(); err != nil {
		return err
	}
	if err := script.Start(); err != nil {
		return err
	}

	// Wait for the end of the line. The garbage collector closes this pipe, and a later write would end the script.
	line, err := bufio.NewReader(output).ReadBytes('\n')
	var variables map[string]string
	if err != nil || json.Unmarshal(line, &variables) != nil {
		clusterInput.Close()
		return fmt.Errorf("the nodes did not start: %v\n%s", script.Wait(), &log)
	}
	for name, value := range variables {
		os.Setenv(name, value)
	}
	return nil
})
