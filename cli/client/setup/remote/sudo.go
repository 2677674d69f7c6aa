package remote

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"shoal/cli/client/connect"
)

// passwordAttempts is sudo's own default.
const passwordAttempts = 3

// becomeRoot replaces the login user's shell with a root shell.
func (s *Shell) becomeRoot(ctx context.Context, ssh SSH, t Target) error {
	id, err := s.Run(ctx, "id -u")
	if err != nil || strings.TrimSpace(id) == "0" {
		return err
	}
	s.Sudo = true
	if _, err := s.Run(ctx, "command -v sudo"); err != nil {
		return orConnection(err, errors.New("the user is not root, and the host has no sudo: log in as root"))
	}
	password, options := "", "-n"
	if _, err := s.Run(ctx, "LC_ALL=C sudo -n sh -c true"); err != nil {
		if !errors.As(err, new(*ScriptError)) {
			return err
		}
		if strings.Contains(err.Error(), "must have a tty") {
			return errors.New("sudo requires a terminal on this host: log in as root, or turn requiretty off for this user in sudoers")
		}
		if ssh.Password == nil {
			return fmt.Errorf("sudo failed, and there is no terminal to ask for a password: run this command in a terminal, log in as root, "+
				"or allow sudo with NOPASSWD (%w)", err)
		}
		if password, err = s.askPassword(ctx, ssh, t); err != nil {
			return err
		}
		options = "-S -p ''"
	}
	// sudo reads the password only if it has no cached credentials. The root shell skips everything before the marker, so it never executes it.
	root := `while read -r line && [ "$line" != ` + s.marker + `. ]; do :; done; ` + s.say("root") + `; exec sh`
	if _, err := s.exchange(ctx, "{ "+s.say("send")+"; exec sudo "+options+" sh -c "+connect.Quote(root)+"; }\n"); err != nil {
		return err
	}
	_, err = s.exchange(ctx, password+"\n"+s.marker+".\n")
	return err
}

// askPassword returns a password that sudo accepts.
func (s *Shell) askPassword(ctx context.Context, ssh SSH, t Target) (string, error) {
	for attempt := 1; ; attempt++ {
		password, err := ssh.Password(t, attempt)
		if err != nil {
			return "", err
		}
		_, err = s.Feed(ctx, "LC_ALL=C sudo -S -p '' sh -c true", strings.NewReader(password+"\n"), int64(len(password)+1))
		if err == nil {
			return password, nil
		}
		if attempt == passwordAttempts || !wrongPassword.MatchString(err.Error()) {
			return "", orConnection(err, fmt.Errorf("sudo failed: %w", err))
		}
	}
}

// wrongPassword matches the messages of sudo and sudo-rs. Other refusals, such as a user who is not in sudoers, are final.
var wrongPassword = regexp.MustCompile(`(?i)incorrect password|try again`)

// orConnection returns err if it is not a script's failure, and otherwise the explanation.
func orConnection(err, explanation error) error {
	if errors.As(err, new(*ScriptError)) {
		return explanation
	}
	return err
}
