package registries

import (
	"errors"
	"fmt"
	"net/url"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pelletier/go-toml/v2"
	"github.com/pelletier/go-toml/v2/unstable"
)

// lineError is what is wrong in a line of a text.
type lineError struct {
	line int
	err  error
}

func (e *lineError) Error() string { return e.err.Error() }

// settings are those of one host whose type alone says whether containerd takes them.
type settings struct {
	Capabilities []string       `toml:"capabilities"`
	SkipVerify   bool           `toml:"skip_verify"`
	OverridePath bool           `toml:"override_path"`
	DialTimeout  string         `toml:"dial_timeout"`
	Header       map[string]any `toml:"header"`
}

type hostsFile struct {
	settings
	Server string              `toml:"server"`
	Host   map[string]settings `toml:"host"`
}

// checkAddress refuses what containerd takes for no address, or for one without a host.
func checkAddress(text string) error {
	if text == "" {
		return nil
	}
	if !strings.HasPrefix(text, "http") {
		text = "https://" + text
	}
	parsed, err := url.Parse(text)
	if err != nil {
		return err
	}
	if parsed.Host == "" || parsed.Scheme != "http" && parsed.Scheme != "https" || strings.Count(text, "://") > 1 {
		return fmt.Errorf("%q is not an address such as https://registry.example.com", text)
	}
	return nil
}

// walk goes through a hosts.toml and replaces the names of files by those in the stage.
type walk struct {
	stage  *stage
	parser unstable.Parser
	text   string
	out    strings.Builder
	copied int // bytes of text that are in out
	line   int // of the present expression
}

// hostsFile checks a hosts.toml and returns it with the files it names in the stage. Errors: *lineError.
func (s *stage) hostsFile(text string) (string, error) {
	var file hostsFile
	if err := toml.Unmarshal([]byte(text), &file); err != nil {
		if decode, ok := errors.AsType[*toml.DecodeError](err); ok {
			line, _ := decode.Position()
			return "", &lineError{line, err}
		}
		return "", err
	}
	w := walk{stage: s, text: text}
	w.parser.Reset([]byte(text))
	var table []string
	for w.parser.NextExpression() {
		expression := w.parser.Expression()
		keys := w.keys(expression)
		if expression.Kind != unstable.KeyValue {
			table = keys
			if len(table) > 1 && table[0] == "host" {
				if err := checkAddress(table[1]); err != nil {
					return "", &lineError{w.line, err}
				}
				delete(file.Host, table[1])
			}
			continue
		}
		if err := w.value(setting(slices.Concat(table, keys)), expression.Value()); err != nil {
			return "", &lineError{w.line, err}
		}
	}
	for name := range file.Host {
		return "", fmt.Errorf("host %q needs a table of its own: [host.%q]", name, name)
	}
	w.out.WriteString(text[w.copied:])
	return w.out.String(), nil
}

// keys are the parts of an expression's key, and move on to its line.
func (w *walk) keys(expression *unstable.Node) []string {
	var keys []string
	for key := expression.Key(); key.Next(); {
		if keys == nil {
			w.line = w.parser.Shape(key.Node().Raw).Start.Line
		}
		keys = append(keys, string(key.Node().Data))
	}
	return keys
}

// setting is which one a key gives, of the registry or of one of its hosts; all headers are "header".
func setting(keys []string) string {
	if len(keys) > 2 && keys[0] == "host" {
		keys = keys[2:]
	}
	if len(keys) == 1 || keys[0] == "header" {
		return keys[0]
	}
	return ""
}

func (w *walk) value(setting string, value *unstable.Node) error {
	switch setting {
	case "ca":
		return w.authorities(value)
	case "client":
		return w.clients(value)
	case "header":
		return w.header(value)
	case "server":
		return checkAddress(string(value.Data))
	case "dial_timeout":
		if len(value.Data) > 0 {
			_, err := time.ParseDuration(string(value.Data))
			return err
		}
	case "capabilities":
		for _, capability := range items(value) {
			w.line = w.parser.Shape(capability.Raw).Start.Line
			if !slices.Contains([]string{"pull", "resolve", "push", "referrers"}, strings.ToLower(string(capability.Data))) {
				return fmt.Errorf("%q is not a capability: pull, resolve, push or referrers", capability.Data)
			}
		}
	}
	return nil
}

var errTexts = errors.New("expected a string or a list of strings")

func (w *walk) header(value *unstable.Node) error {
	if value.Kind == unstable.InlineTable {
		for pair := value.Children(); pair.Next(); {
			if err := w.header(pair.Node().Value()); err != nil {
				return err
			}
		}
		return nil
	}
	_, err := texts(value)
	return err
}

func (w *walk) authorities(value *unstable.Node) error {
	files, err := texts(value)
	for _, file := range files {
		path, as := w.file(file)
		if _, err := w.stage.authority(path, as); err != nil {
			return err
		}
		w.replace(file, as)
	}
	return err
}

// clients takes FILE, [FILE, …] or [[CERTIFICATE, KEY], …].
func (w *walk) clients(value *unstable.Node) error {
	if value.Kind == unstable.String {
		return w.client(value, value)
	}
	if value.Kind != unstable.Array {
		return errors.New("a file, or a list of files or of pairs of them is expected")
	}
	for _, item := range items(value) {
		pair := []*unstable.Node{item, item}
		if item.Kind != unstable.String {
			var err error
			if pair, err = texts(item); err != nil || len(pair) != 2 {
				return errors.New("a pair has a certificate and its key")
			}
		}
		if err := w.client(pair[0], pair[1]); err != nil {
			return err
		}
	}
	return nil
}

func (w *walk) client(certificate, key *unstable.Node) error {
	path, as := w.file(certificate)
	keyPath, keyAs := path, as
	if key != certificate {
		keyPath, keyAs = w.file(key)
	}
	if err := w.stage.pair(path, keyPath, as, keyAs); err != nil {
		return err
	}
	w.replace(certificate, as)
	if key != certificate {
		w.replace(key, keyAs)
	}
	return nil
}

// file says where a file is that the text names, and what it is called in the stage.
func (w *walk) file(node *unstable.Node) (path, as string) {
	w.line = w.parser.Shape(node.Raw).Start.Line
	path = string(node.Data)
	if !filepath.IsAbs(path) {
		path = filepath.Join(w.stage.from, path)
	}
	w.stage.files++
	return path, strconv.Itoa(w.stage.files) + ".pem"
}

// replace writes another text in the place of one; places come in their order.
func (w *walk) replace(node *unstable.Node, text string) {
	from := int(node.Raw.Offset)
	w.out.WriteString(w.text[w.copied:from] + strconv.Quote(text))
	w.copied = from + int(node.Raw.Length)
}

// items are the values of a list.
func items(list *unstable.Node) []*unstable.Node {
	var found []*unstable.Node
	for item := list.Children(); item.Next(); {
		found = append(found, item.Node())
	}
	return found
}

// texts are those of a text or a list of texts.
func texts(value *unstable.Node) ([]*unstable.Node, error) {
	list := []*unstable.Node{value}
	if value.Kind == unstable.Array {
		list = items(value)
	}
	for _, item := range list {
		if item.Kind != unstable.String {
			return nil, errTexts
		}
	}
	return list, nil
}
