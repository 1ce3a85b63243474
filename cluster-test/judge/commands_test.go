package judge

import "testing"

func TestCommands(t *testing.T) {
	const over = "what a command started is over before the next holder's command begins"
	runCases(t, Commands, []testCase{
		{"one after another", ops(op("a", Work, 0, 10, fence(5)), op("b", Work, 1, 10, fence(5), live), op("c", Work, 11, 20, fence(7))), ""},
		{"a child goes on", ops(op("a", Work, 0, 10, fence(5)), op("b", Work, 1, 12, fence(5), live), op("c", Work, 11, 20, fence(7))), over},
		{"two locks", ops(op("a", Work, 0, 10, fence(5)), op("b", Work, 5, 20, fence(7), name("y"))), ""},
		{"the machine stood still", ops(op("n1", Stall, 8, 12), op("a", Work, 0, 12, fence(5)), op("c", Work, 11, 20, fence(7))), ""},
		{"killed before its first beat", ops(op("a", Work, 0, 0, fence(5), pending), op("c", Work, 11, 20, fence(7))), ""},
	})
}
