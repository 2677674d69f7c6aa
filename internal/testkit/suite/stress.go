package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"golang.org/x/sync/errgroup"
)

// stress repeats tests, each time in a new process.
type stress struct {
	short, long int
	// plain runs the tests as the suite does: in their order, and with the default number of threads.
	plain bool
	// dir has the binaries while they run, and the output of each failed run.
	dir string

	linking  sync.Mutex // a linker takes up to 3 GiB
	linkLabs func() (string, error)
	failed   atomic.Int64
}

// runStress must be called in the root of the checkout.
func runStress(args []string) (err error) {
	s := &stress{}
	flags := flag.NewFlagSet("stress [FLAG...] [PACKAGE[:TEST]...]", flag.ExitOnError)
	flags.IntVar(&s.short, "count", 30, "how often to run a package or lab that takes less than 10 s")
	flags.IntVar(&s.long, "long-count", fewRuns, "how often to run any other")
	flags.BoolVar(&s.plain, "plain", false, "neither shuffle the tests nor set the number of threads")
	since := flags.String("since", "", "without packages, repeat the tests that changed since this commit (default: the branch's base)")
	hogs := flags.Int("hogs", max(1, runtime.NumCPU()/2), "how many threads only use CPU")
	width := flags.Int("width", 1, "how many packages or labs run at once")
	_ = flags.Parse(args) // it exits on an error
	if min(s.short, s.long, *width) < 1 {
		return errors.New("--count, --long-count and --width must be at least 1")
	}
	targets, err := selectTargets(flags.Args(), *since)
	if err != nil {
		return err
	}
	if len(targets) == 0 {
		fmt.Println("stress: no test was added or changed; name packages, or another commit with --since")
		return nil
	}
	if s.dir, err = os.MkdirTemp("", "shoal-stress."); err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	for range *hogs {
		go hog(ctx)
	}
	s.runAll(ctx, targets, *width)
	if failed := s.failed.Load(); failed > 0 {
		return fmt.Errorf("%d of %d packages and labs failed; the output is in %s", failed, len(targets), s.dir)
	}
	return errors.Join(context.Cause(ctx), os.RemoveAll(s.dir))
}

func selectTargets(args []string, since string) ([]target, error) {
	specs, err := expand(args)
	if len(args) == 0 {
		specs, err = changedTests(since)
	}
	if err != nil {
		return nil, err
	}
	tiers, err := readTiers(".")
	if err != nil {
		return nil, err
	}
	return targetsOf(specs, tiers)
}

func hog(ctx context.Context) {
	for ctx.Err() == nil {
		continue
	}
}

func (s *stress) runAll(ctx context.Context, targets []target, width int) {
	s.linkLabs = sync.OnceValues(func() (string, error) { return s.link(ctx, labs, labsBinary) })
	var group errgroup.Group
	group.SetLimit(width)
	for _, t := range targets {
		if t.alone {
			_ = group.Wait() // report returns no error
			s.report(ctx, t)
			continue
		}
		group.Go(func() error {
			s.report(ctx, t)
			return nil
		})
	}
	_ = group.Wait()
}

func (s *stress) report(ctx context.Context, t target) {
	switch result, err := s.repeat(ctx, t); {
	case result.failures > 0:
		s.failed.Add(1)
		fmt.Printf("FAIL\t%s\t%s\n", t, result)
	case ctx.Err() != nil:
		if result.runs > 0 {
			fmt.Printf("interrupted\t%s\t%s\n", t, result)
		}
	case err != nil:
		s.failed.Add(1)
		fmt.Printf("FAIL\t%s\t%v\n", t, err)
	default:
		fmt.Printf("ok  \t%s\t%s\n", t, result)
	}
}

func (s *stress) link(ctx context.Context, dir, binary string) (string, error) {
	s.linking.Lock()
	defer s.linking.Unlock()
	return binary, link(ctx, dir, binary)
}

func (s *stress) repeat(ctx context.Context, t target) (result tally, err error) {
	prefix := filepath.Join(s.dir, strings.Join(identifier.FindAllString(t.String(), -1), "-"))
	var binary string
	if t.dir == labs {
		binary, err = s.linkLabs()
	} else {
		binary, err = s.link(ctx, t.dir, prefix+".test")
		defer os.Remove(binary)
	}
	if err != nil {
		return result, err
	}
	return repeat(ctx, s.short, s.long, func(n int) (string, error) {
		env, flags := s.variation(n)
		output, err := t.run(ctx, binary, packageTimeout, env, flags...)
		if err != nil {
			log := fmt.Sprintf("%s with %v %v: %v\n%s", t, env, flags, err, output)
			err = errors.Join(err, os.WriteFile(fmt.Sprintf("%s.%d.log", prefix, n), []byte(log), 0o644))
		}
		return output, err
	}), nil
}

// variation returns the environment and the flags of the nth run. One thread shows what relies on parallelism, and 16 what it breaks.
func (s *stress) variation(n int) (env, flags []string) {
	if s.plain {
		return nil, nil
	}
	threads := []int{16, 1}[n%2]
	flags = []string{fmt.Sprint("-test.shuffle=", n), fmt.Sprint("-test.parallel=", max(3, runtime.NumCPU()))}
	return []string{fmt.Sprint("GOMAXPROCS=", threads)}, flags
}
