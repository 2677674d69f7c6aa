// The end-to-end tests' container: what busybox does not have.
//
//	e2e serve PORT   HTTP on PORT (the answer is the host's name and $ANSWER), gRPC health on PORT+1; SIGTERM ends it at once
//	                 GET /bytes?n=N answers with N bytes
//	e2e get URL      fetch URL over a new connection and print the body; a further argument replaces the timeout of 5s
//	e2e resolve NAME print the IPv4 addresses that a name has
//	e2e ask NAME N   serve 8080, and once NAME has N addresses, resolve it and get http://ADDRESS:8080/ from each of them again and again. Each
//	                 answer is a line: its number, what was asked, the milliseconds that it took, and what went wrong if anything did
//	e2e pause        do nothing until SIGTERM
//	e2e record DIR   keep in a new file of DIR, named after the host and the moment, when this process began and when it last ran, in
//	                 nanoseconds of CLOCK_MONOTONIC, which all containers of a machine share; SIGTERM does not end it
//	e2e rows DIR NAME append numbered rows to a file in DIR, also for two seconds after SIGTERM. On 8080, GET /append adds one and GET /rows
//	                 returns all
//	e2e report ADDRESS NAME DIR... append numbered rows to a file in each DIR, also for two seconds after SIGTERM, and post them to ADDRESS
//	e2e nameserver   answer every question on port 53, over TCP and UDP, with the address $ANSWER
//	e2e webhook DIR  admit pods on 8443 with the certificate in DIR, and annotate each with the API's responses for its owner and claims
//	e2e version      say the version as a peer does, and then fail as everything else: a peer that does not start. With -o json,
//	                 print the line that a test has appended to this binary
package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "e2e:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	switch {
	case len(args) == 1 && args[0] == "version":
		_, err := fmt.Println("shoal broken (for tests)")
		return err
	case len(args) == 3 && args[0] == "version":
		self, err := os.ReadFile("/proc/self/exe")
		if err == nil {
			_, err = fmt.Printf("%s\n", self[bytes.LastIndexByte(self, '\n')+1:])
		}
		return err
	case len(args) == 1 && args[0] == "pause":
		<-ctx.Done()
		return nil
	case len(args) == 2 && args[0] == "serve":
		port, err := strconv.Atoi(args[1])
		if err != nil {
			return err
		}
		return serve(ctx, port)
	case len(args) == 2 && args[0] == "get":
		return get(ctx, args[1], 5*time.Second)
	case len(args) == 3 && args[0] == "get":
		timeout, err := time.ParseDuration(args[2])
		if err != nil {
			return err
		}
		return get(ctx, args[1], timeout)
	case len(args) == 3 && args[0] == "ask":
		n, err := strconv.Atoi(args[2])
		if err != nil {
			return err
		}
		return ask(ctx, args[1], n)
	case len(args) == 3 && args[0] == "rows":
		return serveRows(ctx, args[1], args[2])
	case len(args) > 3 && args[0] == "report":
		return reportRows(ctx, args[1], args[2], args[3:])
	case len(args) == 1 && args[0] == "nameserver":
		return serveNames(ctx)
	case len(args) == 2 && args[0] == "webhook":
		return serveWebhook(ctx, args[1])
	case len(args) == 2 && args[0] == "record":
		return record(args[1])
	case len(args) == 2 && args[0] == "resolve":
		addresses, err := net.DefaultResolver.LookupNetIP(ctx, "ip4", args[1])
		for _, address := range addresses {
			fmt.Println(address.Unmap())
		}
		return err
	}
	return errors.New("usage: e2e serve PORT | get URL [TIMEOUT] | resolve NAME | ask NAME N | record DIR | pause")
}

// ask is a pod's everyday life: it looks names up and talks to its neighbours.
func ask(ctx context.Context, name string, n int) error {
	served := make(chan error, 1)
	go func() { served <- serve(ctx, 8080) }()
	var addresses []netip.Addr
	for len(addresses) != n {
		addresses, _ = net.DefaultResolver.LookupNetIP(ctx, "ip4", name) // it has none yet
		select {
		case err := <-served:
			return err
		case <-time.After(100 * time.Millisecond):
		}
	}
	var mu sync.Mutex
	answers := 0
	keep := func(what string, pause time.Duration, do func() error) {
		for ctx.Err() == nil {
			begun := time.Now()
			err := do()
			if ctx.Err() != nil {
				return
			}
			mu.Lock()
			answers++
			fmt.Print(answers, " ", what, " ", time.Since(begun).Milliseconds())
			if err != nil {
				fmt.Print(" ", err)
			}
			fmt.Println()
			mu.Unlock()
			time.Sleep(pause)
		}
	}
	go keep(name, 50*time.Millisecond, func() error {
		_, err := net.DefaultResolver.LookupNetIP(ctx, "ip4", name)
		return err
	})
	for _, address := range addresses {
		client := http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
		go keep(address.String(), 200*time.Millisecond, func() error {
			response, err := client.Get("http://" + net.JoinHostPort(address.String(), "8080") + "/")
			if err != nil {
				return err
			}
			return response.Body.Close()
		})
	}
	return <-served
}

// record runs until it is killed.
func record(dir string) error {
	name, err := os.Hostname()
	if err != nil {
		return err
	}
	begun, err := monotonic()
	if err != nil {
		return err
	}
	file, err := os.Create(filepath.Join(dir, fmt.Sprintf("%s.%d", name, begun)))
	if err != nil {
		return err
	}
	defer file.Close()
	for {
		now, err := monotonic()
		if err != nil {
			return err
		}
		if _, err := file.WriteAt(fmt.Appendf(nil, "%020d %020d\n", begun, now), 0); err != nil {
			return err
		}
		time.Sleep(10 * time.Millisecond)
	}
}

func monotonic() (int64, error) {
	var now unix.Timespec
	err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &now)
	return now.Nano(), err
}

func get(ctx context.Context, url string, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return errors.New(response.Status)
	}
	_, err = io.Copy(os.Stdout, response.Body)
	return err
}

func serve(ctx context.Context, port int) error {
	probes, err := net.Listen("tcp", fmt.Sprintf(":%d", port+1))
	if err != nil {
		return err
	}
	healthy := grpc.NewServer()
	grpc_health_v1.RegisterHealthServer(healthy, health.NewServer())
	go func() { _ = healthy.Serve(probes) }()
	defer healthy.Stop()

	name, err := os.Hostname()
	if err != nil {
		return err
	}
	mux := http.NewServeMux()
	mux.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintf(w, "%s %s\n", name, os.Getenv("ANSWER")) })
	mux.HandleFunc("/bytes", func(w http.ResponseWriter, r *http.Request) {
		n, _ := strconv.Atoi(r.FormValue("n"))
		_, _ = w.Write(make([]byte, n))
	})
	server := &http.Server{Addr: fmt.Sprintf(":%d", port), ReadHeaderTimeout: 30 * time.Second, Handler: mux}
	ended := make(chan error, 1)
	go func() { ended <- server.ListenAndServe() }()
	fmt.Println("serving")
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
		return server.Shutdown(context.WithoutCancel(ctx))
	}
}
