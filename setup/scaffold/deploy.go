// SPDX-License-Identifier: Apache-2.0

package scaffold

import _ "embed" // the parts of the scripts

var (
	//go:embed deploy/head.sh
	deployHead string
	//go:embed deploy/machine.sh
	deployMachine string
	//go:embed deploy/image.sh
	deployImage string
	//go:embed deploy/computer.sh
	deployComputer string
	//go:embed deploy/directories.sh
	deployDirectories string
	//go:embed deploy/project_machine.sh
	deployProjectMachine string
	//go:embed deploy/project_files.sh
	deployProjectFiles string
	//go:embed deploy/project.sh
	deployProject string
)

// Each script is written as one file, because it sends itself to the machines.
var (
	deployCommon = deployHead + "\n" + deployMachine + "\n" + deployImage + "\n" + deployComputer + "\n"
	// deployScript lies beside the machines' directories of init --hosts.
	deployScript = deployCommon + deployDirectories
	// projectDeployScript lies in a project that init --from --hosts has spread.
	projectDeployScript = deployCommon + deployProjectMachine + "\n" + deployProjectFiles + "\n" + deployProject
)
