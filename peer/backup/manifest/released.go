package manifest

// predatesChecksums reports whether 0.4 or 0.5 has written the index. Package catalog reads what else differs in their manifests.
func (i index) predatesChecksums() bool { return i.CRC == nil }
