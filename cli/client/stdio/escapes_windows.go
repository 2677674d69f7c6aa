package stdio

import (
	"os"

	"golang.org/x/sys/windows"
)

// enableEscapes turns on a console's processing of escape sequences. A console that lacks it would print them as text.
func enableEscapes(file *os.File) bool {
	handle := windows.Handle(file.Fd())
	var mode uint32
	return windows.GetConsoleMode(handle, &mode) == nil && windows.SetConsoleMode(handle, mode|windows.ENABLE_VIRTUAL_TERMINAL_PROCESSING) == nil
}
