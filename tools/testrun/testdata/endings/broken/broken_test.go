// SPDX-License-Identifier: Apache-2.0

package broken

var _ = undeclared
