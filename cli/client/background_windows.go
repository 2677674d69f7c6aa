package client

// allowBackground does nothing: Windows has no job control.
func allowBackground() {}
