'use strict'
// A server waits for its bucket without limit, and so do the programs that write. Nobody can
// repair the credentials of a running job, so this process kills a server whose programs have
// waited too long. They then get errors, and the end of the job fails with the reason.

const { spawn, spawnSync } = require('node:child_process')
const { setTimeout: sleep } = require('node:timers/promises')
const { Server } = require('./server')

// start runs the watchdog in the background, until the server ends or is told to stop.
function start(server, outageMs) {
  const args = [__filename, server.dir, server.binary, String(outageMs)]
  const env = { PATH: process.env.PATH, RUNNER_TRACKING_ID: process.env.RUNNER_TRACKING_ID }
  spawn(process.execPath, args, { detached: true, env, stdio: 'ignore' }).unref()
}

// obstacle says why programs are waiting for storage, or is '' if none is.
function obstacle(server) {
  const args = ['--data', server.data, 'status', '--json']
  const done = spawnSync(server.binary, args, { encoding: 'utf8', timeout: 60_000 })
  // The status fails if it needs metadata from the bucket.
  if (done.status !== 0) return `the server gives no status: ${done.error?.message || done.stderr + done.stdout}`
  const { waiting, problems } = JSON.parse(done.stdout)
  return waiting ? problems.join('\n') : ''
}

async function watch(server, outageMs) {
  let lastWell = performance.now()
  while (server.serving()) {
    const why = obstacle(server)
    if (!why) lastWell = performance.now()
    else if (performance.now() - lastWell >= outageMs && server.serving()) return server.abandon(why)
    await sleep(Math.min(outageMs / 4, 15_000))
  }
}

if (require.main === module) {
  const [dir, binary, outageMs] = process.argv.slice(2)
  watch(new Server(dir, binary), Number(outageMs))
}

module.exports = { start }
