package command

import (
	"strings"

	"github.com/urfave/cli/v2"
)

// helpExamples appear in the help of the command that each one calls. TestHelpExamples runs them in this order. A final
// & marks a command that runs until it is stopped, and is not shown.
var helpExamples = []string{
	`peer dev --dir ./dev &`,
	`peer config check --config peer.yaml`,
	`peer config show --config peer.yaml --origin`,
	`peer inspect --config peer.yaml`,
	`peer run --config peer.yaml &`,
	`peer wait-ready --quorum --timeout 5m`,
	`peer wait-ready --safe-to-stop --timeout 5m`,
	`peer status`,
	`peer status --check -o json`,
	`peer events --since 12h --all`,
	`peer events -f &`,
	`peer page &`,
	`peer report --file report.zip`,
	`peer member ls`,
	`peer maintenance lock --timeout 2h --accept-outage --reason 'nightly update'`,
	`peer maintenance unlock`,
	`peer secret new`,
	`peer kv put app/mode fast`,
	`peer kv put app/owner box1 --ttl 30s --if-revision 0`,
	`peer kv get app/mode`,
	`peer kv get app/ --prefix -o json`,
	`peer kv ls app/`,
	`peer kv watch app/ --prefix &`,
	`peer kv del app/mode`,
	`peer kv del app/ --prefix`,
	`peer snapshot save backup.db`,
	`peer snapshot save - | gzip >backup.db.gz`,
	`peer snapshot ls`,
	`peer snapshot show backup.db.gz`,
	`peer snapshot restore backup.db.gz --dry-run`,
	`peer lock backup -- ./backup.sh`,
	`peer lock backup --timeout 30s -- sh -c 'echo "fencing token $PEER_FENCE"'`,
	`peer lock ls`,
	`peer lock show backup`,
	`peer semaphore backups --limit 3 -- ./backup.sh`,
	`peer election run scheduler --value box1 -- ./scheduler.sh`,
	`peer election show scheduler`,
	`peer queue enqueue mail '{"to": "ops@acme.example"}'`,
	`peer queue peek mail`,
	`peer queue receive mail -- cat`,
	`peer queue show mail`,
	`peer queue jobs mail --state dead`,
	`peer topic publish deploys '{"version": "1.4"}'`,
	`peer topic follow deploys --since 1h --max 1`,
	`peer topic receive deploys --as audit -- cat`,
	`peer schedule run backup '0 3 * * *' -- ./backup.sh &`,
	`peer schedule ls`,
	`peer schedule trigger backup`,
	`peer registry register web 10.0.0.1:8080 --meta version=1.4 &`,
	`peer registry resolve web`,
	`peer registry show web`,
	`peer setting set limits '{"connections": 100}'`,
	`peer setting show limits`,
	`peer setting history limits`,
	`peer setting watch limits --file limits.json -- ./reload.sh &`,
	`peer files put site ./public`,
	`peer files follow site -- ./reload.sh &`,
	`peer app ls`,
}

// withExamples stores the examples in the UsageText of their commands.
func withExamples(commands []*cli.Command) []*cli.Command {
	root := &cli.Command{Subcommands: commands}
	for _, example := range helpExamples {
		c := root
		for _, word := range strings.Fields(example)[1:] {
			next := c.Command(word)
			if next == nil {
				break
			}
			c = next
		}
		c.UsageText = strings.TrimSpace(c.UsageText + "\n" + strings.TrimSuffix(example, " &"))
	}
	return commands
}
