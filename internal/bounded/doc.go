// SPDX-License-Identifier: Apache-2.0

// Package bounded reads input whose size somebody else decides. Start at [ReadAll].
package bounded
