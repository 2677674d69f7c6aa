// Package migrations converts what earlier releases have stored to today's form, so that no other package needs to know the earlier forms.
//
// It has two ordered lists of steps: [DataDirectory] runs one at each start of a peer, and [Datastore.Run] the other on the meta leader.
// Every step is idempotent. Its result must also suit the last release, which may run beside this one, or return in a rollback. So no step
// waits until all members are upgraded.
//
// A list only grows at its end. No step is ever removed: a data directory or a backup of any release may still appear.
package migrations
