package target

// IsTombstone reports whether a file is the note with which versions 0.3 and 0.4 dated the deletion of a replicated volume:
// volume-VOLUME-TIME.deleted.
func IsTombstone(volume, name string) bool {
	of, _, ok := splitVolumeName(name, ".deleted")
	return ok && of == volume
}
