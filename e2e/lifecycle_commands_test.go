package e2e

import (
	"context"
	"regexp"
	"strings"

	"shoal/internal/testkit/polling"
	"shoal/peer/diagnose/answer"
)

// deployedService returns a service of the Compose file that runs as the file has it, after a deployment if need be.
func (l *lifecycle) deployedService() (s *rowService, found bool) {
	l.awaitRelease()
	s = l.anyService()
	w, found := l.writerAt(s.port)
	if !found || w.Name != s.name || w.volume != s.volume || w.target != s.target || w.broken || *w.Spec.Replicas == 0 {
		l.up()
		l.check()
	}
	return s, s.replicas > 0
}

func (l *lifecycle) replicasAt(port int) int32 {
	if w, found := l.writerAt(port); found {
		return *w.Spec.Replicas
	}
	return 0
}

// stopService stops a service, which must stay stopped and raise no alert while its owner works on the rest of the app.
func (l *lifecycle) stopService() {
	s, found := l.deployedService()
	if !found {
		return
	}
	l.succeeds("stop %s", s.name)
	for _, other := range l.services {
		if before := l.composeFile(); other != s {
			other.variable++
			l.saveEdit(before)
			l.command("compose up -d "+other.name, "")
		}
	}
	if l.random.IntN(2) == 0 {
		l.succeeds("undo --yes release/%s", lifecycleApp)
	} else {
		l.backUp()
	}
	if w, found := l.writerAt(s.port); found && w.Name == s.name && *w.Spec.Replicas > 0 {
		l.t.Fatalf("%s was stopped, and runs again", s.name)
	}
	polling.Until(l.t, often, soon, "a stopped service is no problem", func(ctx context.Context) error {
		data, err := l.api().CoreV1().RESTClient().Get().AbsPath(answer.Path + "conditions").DoRaw(ctx)
		if err == nil && regexp.MustCompile(`"name":"`+s.name+`(-public)?"`).Match(data) {
			err = errNotYet
		}
		return err
	})
}

// startServices starts what is stopped, or else stops and starts everything.
func (l *lifecycle) startServices() {
	l.awaitRelease()
	if len(l.writers()) == 0 {
		return
	}
	if l.replicasAt(l.services[0].port)+l.replicasAt(l.services[1].port) == 2 {
		l.succeeds("stop")
	}
	l.command("start", "")
}

func (l *lifecycle) restartService() {
	if s, found := l.deployedService(); found && l.random.IntN(3) == 0 {
		l.command("restart "+s.name, "Restarting")
	} else if found {
		l.succeeds("restart %s", s.name)
	}
}

// runBeside reads a service's rows in a one-off pod, and tries to start a second writer in another.
func (l *lifecycle) runBeside() {
	s, found := l.deployedService()
	if !found {
		return
	}
	promised := l.ledger.rows(s.volume)
	output := l.succeeds("compose run --rm --entrypoint cat %s %s/rows", s.name, s.target)
	must(l.t, checkRows(s.volume, regexp.MustCompile(`(?m)^\d+ \S+/\S+$`).FindAllString(output, -1), promised))
	if output, succeeded := l.command("compose run -d "+s.name, ""); succeeded || !strings.Contains(output, "a second") {
		l.t.Fatalf("a second %s was not refused:\n%s", s.name, output)
	}
}
