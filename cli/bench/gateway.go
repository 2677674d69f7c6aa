package bench

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"time"

	"shoal/mesh/gateway/control"
	"shoal/mesh/gateway/table"
	"shoal/runtime/containerd/embedded"
)

// references is where hack/references.sh puts nginx and Caddy.
const references = ".tools/references/usr"

// proxy is a program that leads requests to the backend.
type proxy struct {
	name, address string
	process       *exec.Cmd
	rates, costs  []float64 // requests per second; microseconds of processor time for each
}

// measureGateway lets the gateway's program, nginx and Caddy lead the same requests to the same backend, in turn.
func measureGateway(ctx context.Context, s *session) (rows []Row, err error) {
	dir := filepath.Join(s.dir, "gateway")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	var started []*proxy
	defer func() {
		for _, p := range started {
			err = errors.Join(err, p.stop())
		}
	}()
	// The cheapest backend there is, so that the proxies are what is measured.
	backend, err := startNginx(ctx, dir, "backend", "", 1)
	if err != nil {
		return nil, err
	}
	started = append(started, backend)
	for _, start := range []func() (*proxy, error){
		func() (*proxy, error) { return startGateway(ctx, dir, backend.address) },
		func() (*proxy, error) { return startNginx(ctx, dir, "nginx", backend.address, 2) },
		func() (*proxy, error) { return startCaddy(ctx, dir, backend.address) },
	} {
		p, err := start()
		if err != nil {
			return nil, err
		}
		started = append(started, p)
	}
	err = s.step("requests through each in turn", func() error {
		for round := range 1 + s.times(7, 3) {
			for _, p := range started[1:] {
				if err := p.load(ctx, round > 0); err != nil { // the first opens connections
					return err
				}
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	ours := started[1]
	for i, aim := range []float64{0.7, 1.5} {
		other := started[2+i]
		rows = append(rows,
			Row{What: "requests through the gateway, HTTP/1.1, 1 KiB", Unit: "/s", Measured: sampleOf(ours.rates), Against: other.name, Reference: sampleOf(other.rates), Aim: Aim{LeastRatio: aim}},
			Row{What: "  its processor time for each", Unit: "µs", Measured: sampleOf(ours.costs), Against: other.name, Reference: sampleOf(other.costs)})
	}
	return rows, nil
}

var wrkSaid = regexp.MustCompile(`(\d+) requests in ([\d.]+)(m?s)`)

// load sends requests over 32 connections for some seconds.
func (p *proxy) load(ctx context.Context, counts bool) error {
	before, err := p.used()
	if err != nil {
		return err
	}
	out, err := exec.CommandContext(ctx, "wrk", "-t1", "-c32", "-d3", "http://"+p.address+"/").CombinedOutput()
	if err != nil {
		return fmt.Errorf("wrk: %w: %s", err, out)
	}
	after, err := p.used()
	if err != nil {
		return err
	}
	said := wrkSaid.FindSubmatch(out)
	if said == nil || strings.Contains(string(out), "Non-2xx") || strings.Contains(string(out), "Socket errors") {
		return fmt.Errorf("%s: %s", p.name, out)
	}
	requests, _ := strconv.ParseFloat(string(said[1]), 64)
	took, err := time.ParseDuration(string(said[2]) + string(said[3]))
	if counts && err == nil {
		p.rates = append(p.rates, requests/took.Seconds())
		p.costs = append(p.costs, float64((after-before).Microseconds())/requests)
	}
	return err
}

// used is the processor time of the process and its children.
func (p *proxy) used() (time.Duration, error) {
	pid := strconv.Itoa(p.process.Process.Pid)
	children, err := os.ReadFile(filepath.Join("/proc", pid, "task", pid, "children"))
	if err != nil {
		return 0, err
	}
	var sum time.Duration
	for _, one := range append(strings.Fields(string(children)), pid) {
		stat, err := os.ReadFile(filepath.Join("/proc", one, "stat"))
		if err != nil {
			return 0, err
		}
		// What follows the name, which may have spaces, begins with the third field.
		fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
		for _, field := range fields[11:13] {
			ticks, err := strconv.ParseInt(field, 10, 64)
			if err != nil {
				return 0, err
			}
			sum += time.Duration(ticks) * (time.Second / 100)
		}
	}
	return sum, nil
}

func (p *proxy) stop() error {
	if err := p.process.Process.Signal(syscall.SIGTERM); err != nil {
		return err
	}
	_ = p.process.Wait() // it was asked to
	return nil
}

// start runs the program until something answers at the address.
func (p *proxy) start(ctx context.Context, log string) error {
	file, err := os.Create(log)
	if err != nil {
		return err
	}
	defer file.Close()
	p.process.Stdout, p.process.Stderr = file, file
	if err := p.process.Start(); err != nil {
		return fmt.Errorf("%s: %w", p.name, err)
	}
	for deadline := time.Now().Add(10 * time.Second); ; time.Sleep(20 * time.Millisecond) {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", p.address)
		if err == nil {
			return conn.Close()
		}
		if time.Now().After(deadline) {
			said, _ := os.ReadFile(log)
			return errors.Join(fmt.Errorf("%s does not answer: %w: %s", p.name, err, said), p.stop())
		}
	}
}

func freeAddress() (string, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	return l.Addr().String(), l.Close()
}

// reference finds a program that hack/references.sh fetched, or one that is installed.
func reference(name string) (string, error) {
	for _, dir := range []string{"sbin", "bin"} {
		if path, err := filepath.Abs(filepath.Join(references, dir, name)); err == nil {
			if _, err := os.Stat(path); err == nil {
				return path, nil
			}
		}
	}
	path, err := exec.LookPath(name)
	if err != nil {
		return "", fmt.Errorf("%w; hack/references.sh fetches it", err)
	}
	return path, nil
}

const nginxConfig = `daemon off; worker_processes %d; pid %s/pid; error_log stderr error;
events { worker_connections 1024; }
http {
    access_log off; keepalive_requests 1000000000;
    client_body_temp_path %[2]s/body; proxy_temp_path %[2]s/proxy; fastcgi_temp_path %[2]s/f; uwsgi_temp_path %[2]s/u; scgi_temp_path %[2]s/s;
    %s
}
`

// startNginx starts it as a proxy, or, without a backend, as one that answers with 1 KiB.
func startNginx(ctx context.Context, dir, name, backend string, workers int) (*proxy, error) {
	program, err := reference("nginx")
	if err != nil {
		return nil, err
	}
	address, err := freeAddress()
	if err != nil {
		return nil, err
	}
	own := filepath.Join(dir, name)
	if err := os.MkdirAll(own, 0o755); err != nil {
		return nil, err
	}
	// Without keepalive it opens a connection for each request, which would be no comparison.
	site := fmt.Sprintf(`upstream b { server %s; keepalive 64; keepalive_requests 1000000000; }
    server { listen %s; location / { proxy_pass http://b; proxy_http_version 1.1; proxy_set_header Connection ""; proxy_set_header Host $host;
        proxy_set_header X-Forwarded-For $remote_addr; proxy_set_header X-Forwarded-Proto $scheme; } }`, backend, address)
	if backend == "" {
		site = fmt.Sprintf(`server { listen %s; location / { default_type text/plain; return 200 "%s"; } }`, address, strings.Repeat("x", 1024))
	}
	config := filepath.Join(own, "nginx.conf")
	if err := os.WriteFile(config, fmt.Appendf(nil, nginxConfig, workers, own, site), 0o644); err != nil {
		return nil, err
	}
	p := &proxy{name: name, address: address, process: exec.Command(program, "-c", config, "-p", own, "-e", "stderr")}
	return p, p.start(ctx, filepath.Join(own, "log"))
}

func startCaddy(ctx context.Context, dir, backend string) (*proxy, error) {
	program, err := reference("caddy")
	if err != nil {
		return nil, err
	}
	address, err := freeAddress()
	if err != nil {
		return nil, err
	}
	config := filepath.Join(dir, "Caddyfile")
	text := fmt.Sprintf("{\n\tadmin off\n\tauto_https off\n}\nhttp://%s {\n\treverse_proxy %s\n}\n", address, backend)
	if err := os.WriteFile(config, []byte(text), 0o644); err != nil {
		return nil, err
	}
	p := &proxy{name: "Caddy", address: address, process: exec.Command(program, "run", "--config", config, "--adapter", "caddyfile")}
	p.process.Env = append(os.Environ(), "HOME="+dir)
	return p, p.start(ctx, filepath.Join(dir, "caddy.log"))
}

func startGateway(ctx context.Context, dir, backend string) (*proxy, error) {
	program, err := embedded.Find(embedded.Gateway, dir)
	if err != nil {
		return nil, err
	}
	socket := filepath.Join(dir, "gateway.sock")
	p := &proxy{name: "gateway", process: exec.Command(program, "--socket", socket)}
	if p.address, err = freeAddress(); err != nil {
		return nil, err
	}
	client := control.New(socket)
	defer client.Close()
	applied := make(chan error, 1)
	go func() {
		for deadline := time.Now().Add(5 * time.Second); ; time.Sleep(20 * time.Millisecond) {
			_, err := client.Apply(ctx, &table.Table{
				Version: table.Version,
				Listeners: []table.Listener{{Name: "web", Bind: []string{p.address}, Protocol: table.HTTP, Routes: []table.Route{
					{Match: table.Match{Path: table.Path{Kind: table.Prefix, Value: "/"}}, Rule: "r"},
				}}},
				Rules:    map[string]table.Rule{"r": {Backends: []table.BackendRef{{Backend: "b", Weight: 1}}}},
				Backends: map[string]table.Backend{"b": {Endpoints: []string{backend}}},
			})
			if err == nil || time.Now().After(deadline) {
				applied <- err
				return
			}
		}
	}()
	return p, errors.Join(p.start(ctx, filepath.Join(dir, "gateway.log")), <-applied)
}
