// Package layers lists the module's packages in dependency order, in layers.txt. Its test checks every import against that list.
package layers
