package bench

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"shoal/internal/sleep"
	"shoal/sim/lab"
)

// pipesCompose takes the image, the node and the mounts. The image has no binary that writes much, so the pod borrows the host's.
const pipesCompose = `services: {pipe: {image: %q, x-shoal: {host: %s}, volumes: [%s]}}`

// pipeRun is one transfer. The memory is the peak of anonymous memory in MiB, of the client and of the peer that had most.
type pipeRun struct {
	took         time.Duration
	client, peer float64
}

// measurePipes reads a command's output on the first host, from a pod on the second.
func measurePipes(ctx context.Context, s *session) (rows []Row, err error) {
	l, _, err := s.openForDeploy(ctx)
	if err != nil {
		return nil, err
	}
	image, err := s.pushWebImage(ctx, l)
	if err != nil {
		return nil, err
	}
	var mounts []string
	for _, dir := range []string{"/usr", "/lib", "/lib64"} {
		if _, err := os.Stat(dir); err == nil {
			mounts = append(mounts, fmt.Sprintf(`"%s:%[1]s:ro"`, dir))
		}
	}
	file := fmt.Sprintf(pipesCompose, image, l.Peers[1].Name, strings.Join(mounts, ","))
	dir, err := s.writeProject("pipes", map[string]string{"compose.yaml": file})
	if err != nil {
		return nil, err
	}
	if run := runUp(ctx, l.Peers[0], dir); run.err != nil {
		return nil, run.err
	}
	// A new meta leader may keep its whole garbage budget for 30 s (gctune.ExpectBurst), and any transfer would fill that budget.
	if err := s.rest(ctx); err != nil {
		return nil, err
	}
	const head = "/usr/bin/head"
	large := int64(s.times(2048, 256)) << 20
	compose := []string{"compose", "-n", deployNamespace, "-f", dir}
	before := largestHost(l, 0)
	reference, err := runPipe(ctx, l, large, "kubectl", "exec", "-n", deployNamespace, "deployment/pipe", "--", head)
	if err != nil {
		return nil, err
	}
	rows = append(rows, Row{
		What: fmt.Sprintf("%d MiB through kubectl exec: peak anonymous memory of a host", large>>20), Unit: "MiB",
		Measured: sampleOf([]float64{reference.peer}), Against: "before the transfer", Reference: sampleOf([]float64{before}), Aim: Aim{Ratio: 1.5},
	})
	for _, words := range [][]string{{"exec", "-T", "pipe", head}, {"run", "--rm", "-T", "--entrypoint", head, "pipe"}} {
		small, smallErr := runPipe(ctx, l, large*200/2048, append(compose, words...)...)
		run, err := runPipe(ctx, l, large, append(compose, words...)...)
		if err := errors.Join(smallErr, err); err != nil {
			return rows, err
		}
		what := fmt.Sprintf("%d MiB through peer compose %s", large>>20, words[0])
		memory := func(of string, measured, reference float64) Row {
			return Row{
				What: what + ": peak anonymous memory of " + of, Unit: "MiB", Measured: sampleOf([]float64{measured}),
				Against: "a tenth of the size", Reference: sampleOf([]float64{reference}), Aim: Aim{Ratio: 1.5},
			}
		}
		rows = append(rows, Row{
			What: what, Unit: "s", Measured: seconds([]time.Duration{run.took}),
			Against: "kubectl exec", Reference: seconds([]time.Duration{reference.took}), Aim: Aim{Ratio: 1.5},
		}, memory("the client", run.client, small.client), memory("a host", run.peer, small.peer))
	}
	return rows, nil
}

// runPipe runs the client with words that end in head(1), and fails unless so many bytes arrive.
func runPipe(ctx context.Context, l *lab.Lab, size int64, words ...string) (run pipeRun, err error) {
	from := l.Peers[0]
	command := exec.CommandContext(ctx, from.Binary, append(words, "-c", fmt.Sprint(size), "/dev/zero")...)
	command.Env = append(os.Environ(), "SHOAL_DATA_DIR="+from.Dir, "KUBECONFIG=")
	var messages bytes.Buffer
	command.Stderr = &messages
	output, err := command.StdoutPipe()
	if err != nil {
		return run, err
	}
	begun := time.Now()
	if err := from.Host.Do(command.Start); err != nil {
		return run, err
	}
	// Sampling begins with the first byte, so that even a short transfer has a sample of a client that has started.
	first, _ := io.CopyN(io.Discard, output, 1) // the size shows an error
	reading, done := context.WithCancel(ctx)
	arrived := make(chan int64, 1)
	go func() {
		defer done()
		n, _ := io.Copy(io.Discard, output) // the size shows an error
		run.took = time.Since(begun)
		arrived <- first + n
	}()
	for more := true; more; more = sleep.For(reading, 200*time.Millisecond) == nil {
		if used, err := memoryOf([]int{command.Process.Pid}); err == nil { // it may have exited
			run.client = max(run.client, used.anonymous)
		}
		run.peer = max(run.peer, largestHost(l, command.Process.Pid))
	}
	n := <-arrived
	if err := command.Wait(); err != nil || n != size {
		return run, errors.Join(fmt.Errorf("peer %s: %d of %d bytes arrived: %s", strings.Join(words, " "), n, size, &messages), err)
	}
	return run, nil
}

// largestHost is the anonymous memory in MiB of the host that has most. It leaves out the client, which is in the first host's namespace.
func largestHost(l *lab.Lab, client int) (most float64) {
	for _, peer := range l.Peers {
		if used, err := memoryOf(slices.DeleteFunc(peer.Processes(), func(pid int) bool { return pid == client })); err == nil {
			most = max(most, used.anonymous)
		}
	}
	return most
}
