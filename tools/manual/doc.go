// SPDX-License-Identifier: Apache-2.0

// Package manual gives tests the code blocks of the documentation, so that what a page shows is what they run.
//
// Such a block has an id after its language, as in "sh id=restore-table". Ids are unique in the repository, so a block
// can be reworded around, or move to another page, without a change of its test.
package manual
