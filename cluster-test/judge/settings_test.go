package judge

import (
	"testing"

	"github.com/quorate/quorate/cluster-test/history"
)

func TestSettings(t *testing.T) {
	late := func(o *history.Op) { o.Error = "deadline exceeded" }
	emptied := name(WipedPrefix + "n1")
	two := ops(op("a", SettingChange, 1, 2, n(1), value("v")), op("b", SettingChange, 3, 4, n(2), value("w"), items("v")))
	runCases(t, Settings, []testCase{
		{"two versions, and who sees them", concat(two, ops(op("b", SettingRead, 5, 6, n(2), value("w")), op("c", SettingHistory, 7, 7, items("2@w", "1@v")))), ""},
		{"another process sees it later", concat(two, ops(op("a", SettingRead, 5, 6, n(1), value("v")))), ""},
		{"an answer is missing", ops(op("a", SettingChange, 1, 2, pending, value("v")), op("b", SettingChange, 3, 4, n(2), value("w"), items("v"))), ""},
		{"two of one number", ops(op("a", SettingChange, 1, 3, n(1), value("v")), op("b", SettingChange, 1, 3, n(1), value("w"))), ruleConsecutiveVersions},
		{"a later change with an older number", ops(op("a", SettingChange, 1, 2, n(2), value("v")), op("b", SettingChange, 3, 4, n(1), value("w"))), ruleConsecutiveVersions},
		{"decided on another value", concat(two, ops(op("b", SettingChange, 5, 6, n(3), value("x"), items("v")))), ruleConsecutiveVersions},
		{"two values of one version", concat(two, ops(op("c", SettingRead, 5, 6, n(2), value("x")))), ruleConsecutiveVersions},
		{"one is missing in the store", concat(two, ops(op("a", SettingChange, 5, 6, n(3), value("x")), op("c", SettingHistory, 7, 7, items("3@x", "1@v")))), ruleConsecutiveVersions},
		{"one came twice", concat(two, ops(op("c", SettingRead, 7, 7, n(3), value("w")))), "a change takes effect once"},
		{"a reader goes back", concat(two, ops(op("c", SettingRead, 5, 6, n(2), value("w")), op("c", SettingRead, 7, 8, n(1), value("v")))), ruleMonotonicReads},
		{"it does not show what it has set", concat(two, ops(op("b", SettingRead, 5, 6, n(1), value("v")))), ruleMonotonicReads},
		{"it did not wait for that", ops(op("a", SettingChange, 1, 2, n(1), value("v")), op("b", SettingChange, 3, 4, n(2), value("w"), late), op("b", SettingRead, 5, 6, n(1), value("v"))), ""},
		{"emptied, and set again", ops(op("a", SettingRead, 1, 2, n(7), value("v"), emptied), op("a", SettingRead, 3, 4, n(1), value("w"), emptied)), ""},
		{"emptied before it began", ops(op("a", SettingRead, 1, 2, value(Default), emptied), op("a", SettingRead, 3, 4, n(1), value("w"), emptied)), ""},
		{"emptied, and the default counts", ops(op("a", SettingRead, 1, 2, n(7), value("v"), emptied), op("a", SettingRead, 3, 4, value(Default), emptied)), ruleNoDefaultAfterWipe},
	})
}
