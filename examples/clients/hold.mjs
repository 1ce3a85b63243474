// Hold a lock of a Quorate cluster, or lead. Copy this file: it needs Node.js 26 alone.
//
//   await hold('/v1/locks/nightly', async h => {
//     for (const part of parts) {
//       if (!await h.held()) break
//       await save(part, h.fence) // what is saved to refuses a lower fence than it has seen
//     }
//   })
import http from 'node:http'
import os from 'node:os'
import readline from 'node:readline'

const node = process.env.PEER_SOCKET || '/run/peer/peer.sock'

// ask sends a request through the socket of this machine's node. A silence of 5 seconds is an error.
export const ask = (method, path, socketPath = node) => new Promise((resolve, reject) => {
  const request = http.request({ socketPath, path, method, timeout: 5000, agent: false }, resolve)
  request.on('timeout', () => request.destroy(new Error('the node was silent for 5 seconds')))
  request.on('error', reject)
  request.end()
})

async function json (answer) {
  let text = ''
  for await (const part of answer.setEncoding('utf8')) text += part
  return JSON.parse(text)
}

const refused = e => Object.assign(new Error(`${e.what}: ${e.why}; ${e.do}`), { code: e.code })

// hold calls work once this process holds what url names, and gives it back when work has ended.
// Ask h.held() before each step; h.signal aborts when the work must stop.
export async function hold (url, work, socketPath = node) {
  const answer = await ask('POST', url, socketPath)
  if (answer.statusCode !== 200) throw refused(await json(answer))
  const over = new AbortController()
  const h = { signal: over.signal }
  const inTime = () => h.from <= os.uptime() && os.uptime() < h.until
  h.held = async () => {
    if (over.signal.aborted || h.sameClock) return !over.signal.aborted && inTime()
    const asked = performance.now() // a container may have a clock of its own: the node says for how long
    try {
      const now = await ask('GET', '/v1/holds/' + h.hold, socketPath)
      return now.statusCode === 200 && performance.now() - asked < 1000 * (await json(now)).seconds
    } catch { // the node is silent, or gone
      return false
    }
  }
  let working
  let last = { what: 'the node has ended', why: 'its answer stops', do: 'try again' }
  const lines = readline.createInterface({ input: answer })
  answer.on('error', () => lines.close())
  answer.req.removeAllListeners('timeout') // the node would give the lock back while work still ends
  answer.req.on('timeout', () => { last.why = 'it says nothing for 5 seconds'; lines.close() })
  try {
    for await (const line of lines) {
      const e = JSON.parse(line)
      if (e.event === 'held') {
        Object.assign(h, e)
        if (working) continue
        h.sameClock = inTime()
        working = (async () => work(h))().finally(() => lines.close())
        working.catch(() => {}) // it is thrown below
      } else if (e.event !== 'waiting') {
        last = e
        break
      }
    }
  } catch (e) { // the node is silent, or gone
    last.why = e.message
  }
  over.abort()
  try {
    if (!working) throw refused(last)
    return await working
  } finally {
    answer.destroy() // the node gives it back
  }
}
