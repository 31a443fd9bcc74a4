// SPDX-License-Identifier: Apache-2.0

package upstream

// SetPassword replaces the password of the present upstream and of every later one. If the file is parked, and so names
// no upstream, it stays that way.
func (f *File) SetPassword(password string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.password = password
	if f.target == nil {
		return nil
	}
	return f.writeTarget(*f.target)
}
