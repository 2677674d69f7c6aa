package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"

	"shoal/cli/client"
	"shoal/cli/client/stdio"
	"shoal/internal/detached"
	"shoal/peer/ops/upgrade"
	"shoal/peer/ops/upgrade/swap"
)

// replaceCommand is run by a peer that has taken a new program: it outlives the peer, to put the former program back if need be.
type replaceCommand struct {
	Alone bool `help:"Run as the detached process that does the replacement." hidden:""`
}

// replaceName is how replaceCommand is called.
const replaceName = "replace-program"

// StartReplacing starts the process that replaces the program of the peer on a data directory, by the one that lies beside it.
func StartReplacing(dataDir string, cgroup detached.Cgroup) error {
	if os.Getenv("INVOCATION_ID") == "" || os.Getppid() != 1 {
		cgroup = "" // without systemd, that process starts the next peer, which belongs in this one's cgroup
	}
	command := itself(dataDir, replaceName)
	err := cgroup.Start(command)
	if err == nil {
		err = command.Wait()
	}
	if err != nil {
		return fmt.Errorf("start replacing the binary: %w", err)
	}
	return nil
}

// itself runs another command of this very program, wherever its file is now. It writes where this process does.
func itself(dataDir string, args ...string) *exec.Cmd {
	command := exec.Command("/proc/self/exe", append([]string{"--data-dir", dataDir}, args...)...)
	command.Args[0] = os.Args[0]
	command.Stdout, command.Stderr = os.Stdout, os.Stderr
	command.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	return command
}

// Run starts the process that does it, which then has no parent that would have to wait for its end, or is that process.
func (r *replaceCommand) Run(ctx context.Context, root *grammar, std stdio.Streams) error {
	if !r.Alone {
		return itself(root.DataDir, replaceName, "--alone").Start()
	}
	text, err := os.ReadFile(filepath.Join(root.DataDir, upgrade.ExchangeFile))
	if err != nil {
		return err
	}
	var begun upgrade.Exchange
	if err := json.Unmarshal(text, &begun); err != nil {
		return fmt.Errorf("%s: %w", upgrade.ExchangeFile, err)
	}
	next := upgrade.Program{Digest: begun.Digest, Version: begun.Version}
	exchange := swap.Swap{
		Socket: filepath.Join(root.DataDir, client.SocketName), Client: root.local(), Next: next,
		Say: func(line string) { fmt.Fprintln(std.Err, "upgrade: "+line) },
	}
	failed := exchange.Run(ctx)
	if err := upgrade.End(root.DataDir, next, failed); err != nil {
		return err
	}
	return failed
}
