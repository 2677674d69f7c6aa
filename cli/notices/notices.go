// Package notices embeds the third-party notices that `peer licenses` prints. hack/build/embedded.sh generates those of a node, and
// hack/release/client.sh those of each client. Only main packages import it, so new notices recompile nothing else.
package notices

import (
	"bytes"
	"compress/gzip"
	"embed"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"runtime/debug"
)

//go:embed all:built
var built embed.FS

// Text returns the notices of this binary. It fails if the binary was built without them, or with those of other modules.
func Text() ([]byte, error) {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return nil, errors.New("this binary does not list its modules")
	}
	return read(built, info.Deps)
}

func read(files fs.FS, modules []*debug.Module) ([]byte, error) {
	const remedy = "build it with `just build` or `just package`"
	file, err := files.Open("built/notices.txt.gz")
	if err != nil {
		return nil, errors.New("this binary has no third-party notices: " + remedy)
	}
	defer file.Close()
	reader, err := gzip.NewReader(file)
	if err != nil {
		return nil, fmt.Errorf("read the third-party notices: %w", err)
	}
	text, err := io.ReadAll(reader)
	if err != nil {
		return nil, fmt.Errorf("read the third-party notices: %w", err)
	}
	for _, module := range modules {
		if module.Replace != nil && module.Replace.Version != "(devel)" { // a replacement by a directory has no name of its own
			module = module.Replace
		}
		if !bytes.Contains(text, []byte("\n"+module.Path+" "+module.Version+" (")) {
			return nil, fmt.Errorf("the third-party notices of this binary lack %s %s: %s", module.Path, module.Version, remedy)
		}
	}
	return text, nil
}
