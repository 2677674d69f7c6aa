package filetree

// Attribute is an extended attribute.
type Attribute = attribute

// Attributes returns the extended attributes that a copy keeps of an entry of the directory with the descriptor dir.
func Attributes(dir int, name string) ([]Attribute, error) {
	return readAttributes(procPath(dir, name))
}
