// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package volume

// Deprecated: Use [Request].
type Asked = Request

// Deprecated: Use [Request.HasCustomDataDir].
func (a Request) Chosen() bool { return a.HasCustomDataDir() }

// Deprecated: Use [AdoptionChoice].
type Choice = AdoptionChoice

// Deprecated: Use [FindLayout].
func Find(a Request, f Facts) Layout { return FindLayout(a, f) }

// Deprecated: Use [Layout.ChooseAdoption].
func (l Layout) Choose(a Request, f Facts, adopt bool, member bool) AdoptionChoice {
	return l.ChooseAdoption(a, f, adopt, member)
}

// Deprecated: Use [Layout.StandaloneDataDir].
func (l Layout) InPlace(a Request, f Facts) (string, error) { return l.StandaloneDataDir(a, f) }

// Deprecated: Use [Layout.RecordDataDir].
func (l Layout) Remember() error { return l.RecordDataDir() }

// Deprecated: Use [Layout.CheckAdoptable].
func (l Layout) Sound(a Request, path string) error { return l.CheckAdoptable(a, path) }

// Deprecated: Use [Inspect].
func Look(a Request) (Facts, error) { return Inspect(a) }

// Deprecated: Use [EphemeralReason].
func Lost(path string) string { return EphemeralReason(path) }

// Deprecated: Use [IsMountPoint].
func Mounted(path string) bool { return IsMountPoint(path) }

// Deprecated: Use [MoveInterrupted].
func Moving(dataDir string) bool { return MoveInterrupted(dataDir) }

// Deprecated: Use [WitnessDataDir].
func Neighbour(state string) (string, error) { return WitnessDataDir(state) }

// Deprecated: Use [MountPointOf].
func Point(path string) (string, error) { return MountPointOf(path) }

// Deprecated: Use [ResumeMove].
func Resume(dataDir string) error { return ResumeMove(dataDir) }

// Deprecated: Use [WitnessStateDir].
const Witness = WitnessStateDir
