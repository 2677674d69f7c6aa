//go:build !windows

package stdio

import "os"

func enableEscapes(*os.File) bool { return true }
