package transport

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestServiceCallers searches the source for every service that admits more than full peers. TestCallers shows that the handshake enforces the
// declaration. Before you add a line here, decide what a stolen guest can do with the service.
func TestServiceCallers(t *testing.T) {
	want := map[string]string{
		"pki.JoinService":      "transport.Anyone",
		"pki.ReturnService":    "transport.AnyKey",
		"heartbeat.Service":    "transport.TrustedAndGuests",
		"noderpc.GuestService": "transport.TrustedAndGuests",
		"stream.Service":       "transport.TrustedAndGuests",
		"apirelay.Service":     "transport.TrustedAndGuests",
		"relay.HomeService":    "transport.TrustedAndGuests",
		"relay.CallService":    "transport.TrustedAndGuests",
	}
	got := map[string]string{}
	err := filepath.WalkDir("../..", func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() && strings.HasPrefix(entry.Name(), ".") && entry.Name() != ".." {
			return filepath.SkipDir
		}
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") || filepath.Dir(path) == "../../peer/transport" {
			return err
		}
		text, err := os.ReadFile(path)
		if err != nil || !strings.Contains(string(text), ".ListenFor") {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, text, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		calls := 0
		for node := range ast.Preorder(file) {
			if call, is := node.(*ast.CallExpr); is && strings.HasSuffix(types.ExprString(call.Fun), ".ListenFor") {
				got[types.ExprString(call.Args[0])], calls = types.ExprString(call.Args[1]), calls+1
			}
		}
		if calls != strings.Count(string(text), ".ListenFor") {
			t.Errorf("%s passes ListenFor on, which hides its services from this test", path)
		}
		return nil
	})
	if err != nil || !maps.Equal(got, want) {
		t.Errorf("services that admit more than full peers: %v, %v", got, err)
	}
}
