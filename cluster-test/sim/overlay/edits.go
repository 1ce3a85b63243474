package overlay

// An edit replaces a text that the file has exactly once.
type edit struct{ file, old, new string }

func after(file, line, add string) edit  { return edit{file, line, line + "\n" + add} }
func before(file, line, add string) edit { return edit{file, line, add + "\n" + line} }

const (
	hook3    = "if runtime.SimProc() != 0 { return simSyscall(trap, a1, a2, a3, 0, 0, 0) }"
	hook6    = "if runtime.SimProc() != 0 { return simSyscall(trap, a1, a2, a3, a4, a5, a6) }"
	results  = " uintptr) (r1, r2 uintptr, err Errno) {"
	rand     = "//go:linkname runtime_rand runtime.rand"
	userRand = "//go:linkname runtime_rand runtime.simUserRand"
)

var edits = []edit{
	// Each goroutine and each timer belongs to a simulated process.
	after("runtime/runtime2.go", "	bubble  *synctestBubble", "simproc int32"),
	after("runtime/proc.go", "		newg.bubble = callergp.bubble", "newg.simproc = callergp.simproc"),
	after("runtime/proc.go", "	gp.bubble = nil", "gp.simproc = 0"),
	before("runtime/time.go", "	blocked uint32 // number", "simproc int32"),
	before("runtime/time.go", "	t.modify(when, period, f, arg, 0)", "t.simproc = getg().simproc"),
	{"runtime/time.go", "\n	f(arg, seq, delay)\n", "\ngetg().simproc = t.simproc\nf(arg, seq, delay)\ngetg().simproc = 0\n"},
	after("os/exec.go", "func Getpid() int {", "if p := runtime.SimProc(); p != 0 { return p };"),

	// A panic, a bad address or an exit ends only that process.
	before("runtime/panic.go", "	preprintpanics(&p)\n", "simEnd(p.arg)"),
	{"runtime/signal_unix.go", "\n		print(\"unexpected fault address \"", "\nsimEnd(\"SIGBUS\")\nprint(\"unexpected fault address \""},
	before("runtime/signal_unix.go", "		if inUserArenaChunk(gp.sigcode1) {", `simEnd("SIGSEGV")`),
	before("os/proc.go", "	runtime_beforeExit(code)\n", "runtime.SimExit(code)"),

	// What only a dead process had is freed. Page faults are the largest cost of a run with much data,
	// so the heap has huge pages and keeps them.
	after("runtime/mgcmark.go", "		gp := work.stackRoots[i-work.baseStacks]", "if simForget(gp) { break }"),
	after("runtime/mem_linux.go", "	setVMAName(p, n, vmaName)\n\n	// Disable huge pages if the GODEBUG for it is set.", "madvise(v, n, _MADV_HUGEPAGE)"),
	after("runtime/mgcscavenge.go", "func (p *pageAlloc) scavenge(nbytes uintptr, shouldStop func() bool, force bool) uintptr {", "if true { return 0 }"),
	{"runtime/mgcpacer.go", "c.heapMinimum = defaultHeapMinimum * uint64(in) / 100", "c.heapMinimum = 192 << 20"},

	// Each check of a snapshot hashes it again. On a processor without instructions for SHA-256, that is a third of a
	// run with much data. So the results for long pieces of input are cached.
	{"crypto/internal/fips140/sha256/sha256block_amd64.go", "blockAVX2(dig, p)", "simBlock(dig, p)"},

	// One goroutine runs at a time, until it blocks; the seed picks the next.
	after("runtime/proc.go", "func runqput(pp *p, gp *g, next bool) {", "if gp.bubble != nil && gp != sim.holder.ptr() { simQueue(gp); return }"),
	before("runtime/proc.go", "	// local runq\n", "simDispatch(pp)"),
	after("runtime/proc.go", "func gosched_m(gp *g) {", "if gp.bubble != nil { simYield(gp) }"),
	before("runtime/coro.go", "	setGNoWB(&mp.curg, gnext)", "if bubble != nil { sim.holder.set(gnext) }"),

	// Chance comes from the seed.
	before("runtime/rand.go", "	globalRand.state.Init(*seed)", "*seed = [32]byte{1}"),
	after("runtime/rand.go", "func rand() uint64 {", "if getg().bubble != nil { return sim.seed | 1 }"),
	after("internal/runtime/maps/runtime.go", "func rand() uint64", "\n//go:linkname iterRand\nfunc iterRand() uint64"),
	{"internal/runtime/maps/table.go", "it.entryOffset = rand()\n	it.dirOffset = rand()", "it.entryOffset = iterRand()\nit.dirOffset = iterRand()"},
	{"runtime/select.go", "cheaprandn(uint32(norder + 1))", "simChoose(uint32(norder + 1))"},
	{"runtime/time.go", "t.rand = cheaprand()", "t.rand = simChoose(1<<32 - 1)"},
	{"math/rand/rand.go", rand, userRand},
	{"math/rand/v2/rand.go", rand, userRand},
	{"os/tempfile.go", rand, userRand},
	{"net/dnsclient.go", rand, userRand},
	after("crypto/internal/sysrand/rand.go", "import (", `"runtime"`),
	after("crypto/internal/sysrand/rand.go", "func Read(b []byte) {", "if runtime.SimRead(b); true { return }"),

	// Nothing depends on addresses, on the processor, or on when the collector runs.
	after("runtime/chan.go", "	bubble   *synctestBubble", "serial uintptr"), // select starts its timers in the order of its locks
	after("runtime/chan.go", "	c.dataqsiz = uint(size)", "c.serial = sim.channels.Add(1)"),
	{"runtime/select.go", "	return uintptr(unsafe.Pointer(c))", "return c.serial"},
	after("sync/pool.go", "func poolCleanup() {", "if true { return }"),
	after("runtime/mfinal.go", "func SetFinalizer(obj any, finalizer any) {", "if getg().bubble != nil { return }"),
	after("runtime/mcleanup.go", "func AddCleanup[T, S any](ptr *T, cleanup func(S), arg S) Cleanup {", "if getg().bubble != nil { return Cleanup{} }"),

	// Each reading of the clock takes 1 ns, since etcd resets a ticker to a duration that could
	// else be zero. Each process has a wall clock of its own.
	{"time/time.go", "var startNano int64 = runtimeNano() - 1", "var startNano int64"},
	after("runtime/sema.go", "func internal_sync_nanotime() int64 {", "if b := getg().bubble; b != nil { return b.now }"),
	{"runtime/synctest.go", "bubble.now = synctestBaseTime", "bubble.now = sim.start"},
	{"runtime/synctest.go", `throw("time went backwards")`, "next = bubble.now"},
	after("runtime/time.go", "func time_runtimeNow() (sec int64, nsec int32, mono int64) {", "if getg().bubble != nil { return simNow() }"),

	// System calls and the network poller go to package kernel.
	after("runtime/sema.go", "func poll_runtime_Semacquire(addr *uint32) {", "if getg().bubble != nil { semacquire1(addr, false, 0, 0, waitReasonSyncMutexLock); return }"),
	after("syscall/syscall_linux.go", "func RawSyscall(trap, a1, a2, a3"+results, hook3),
	after("syscall/syscall_linux.go", "func RawSyscall6(trap, a1, a2, a3, a4, a5, a6"+results, hook6),
	after("syscall/syscall_linux.go", "func Syscall(trap, a1, a2, a3"+results, hook3),
	after("syscall/syscall_linux.go", "func Syscall6(trap, a1, a2, a3, a4, a5, a6"+results, hook6),
	{"internal/poll/fd_poll_runtime.go", ":= runtime_pollOpen(", ":= simOpen("},
	{"internal/poll/fd_poll_runtime.go", "	runtime_pollClose(", "	simClose("},
	{"internal/poll/fd_poll_runtime.go", "	runtime_pollUnblock(", "	simUnblock("},
	{"internal/poll/fd_poll_runtime.go", ":= runtime_pollReset(", ":= simReset("},
	{"internal/poll/fd_poll_runtime.go", ":= runtime_pollWait(", ":= simWait("},
	{"internal/poll/fd_poll_runtime.go", "	runtime_pollSetDeadline(", "	simDeadline("},

	// The hash of a map's key depends neither on the processor, nor on an object's address.
	before("internal/runtime/maps/runtime_alg.go", "	// Install AES hash algorithms", "if true { return }"),
	after("internal/runtime/maps/runtime.go", "func bootstrapRand() uint64", "\n//go:linkname stable\nfunc stable(a uintptr) uintptr"),
	{"internal/runtime/maps/runtime_hash64.go", "	a := uintptr(k)\n	return mix(m5^8,", "a := stable(uintptr(k))\nreturn mix(m5^8,"},
}
