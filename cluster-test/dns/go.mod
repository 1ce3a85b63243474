// The path lets this one package import the name server of peer, which is internal to that command.
module github.com/quorate/quorate/cmd/peer/testdns

go 1.27.0

require github.com/quorate/quorate v0.0.0
