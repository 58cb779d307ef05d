'use strict'
// The server of Strake that a job has: a process in the background with a directory of
// its own. Older releases print credentials, so its output goes to a file that nobody else
// may read, and only its error messages are ever shown.

const fs = require('node:fs')
const path = require('node:path')
const { spawn, spawnSync } = require('node:child_process')
const { setTimeout: sleep } = require('node:timers/promises')
const { Failure } = require('./runner')

class Server {
  // dir is the server's directory; binary is the path of strake, to start and to ask it.
  constructor(dir, binary) {
    this.dir = dir
    this.binary = binary
    this.data = path.join(dir, 'data')
    this.log = path.join(dir, 'log')
    this.pid = path.join(dir, 'pid')
    this.exit = path.join(dir, 'exit')
    this.stopping = path.join(dir, 'stopping')
    this.abandoned = path.join(dir, 'abandoned')
  }

  // start returns when the server is ready. The shell outlives this process, and
  // notes how the server ends. It calls waiting once if another writer has the bucket.
  async start(args, environment, waiting) {
    const out = fs.openSync(this.log, 'a', 0o600)
    const env = Object.fromEntries(Object.entries(environment).filter(([name]) => !name.startsWith('INPUT_'))) // one is the password
    const script =
      'pid=$1 exit=$2; shift 2; "$@" & echo $! >"$pid"; wait $!; echo $? >"$exit.new"; mv "$exit.new" "$exit"'
    spawn(
      '/bin/sh',
      [
        '-c',
        script,
        'strake',
        this.pid,
        this.exit,
        this.binary,
        'serve',
        '--data',
        this.data,
        '--listen',
        'off',
        ...args,
      ],
      { detached: true, env, stdio: ['ignore', out, out] },
    ).unref()
    let waits = false
    while (!/^ready /m.test(this.read(this.log))) {
      if (this.ended()) throw new Failure(`the server did not start: ${this.complaint()}`)
      if (!waits && /^waiting for another server/m.test(this.read(this.log))) {
        waits = true
        waiting()
      }
      await sleep(100)
    }
  }

  read(file) {
    try {
      return fs.readFileSync(file, 'utf8')
    } catch {
      return ''
    }
  }

  ended() {
    return fs.existsSync(this.exit)
  }

  // serving reports whether the server runs, and has not been told to stop.
  serving() {
    return fs.existsSync(this.pid) && !this.ended() && !fs.existsSync(this.stopping)
  }

  // abandon kills a server that cannot save. Its mount stays, so that later writes fail
  // and do not go to the directory below it.
  abandon(why) {
    const advice = 'Check the bucket and its credentials, and run the job again.'
    fs.writeFileSync(this.abandoned, `the bucket was unusable for longer than "outage-minutes". ${advice}\n${why}`)
    this.signal('SIGKILL')
  }

  // signal reports whether the server was there to get it.
  signal(name) {
    const pid = Number(this.read(this.pid))
    try {
      return pid > 0 && process.kill(pid, name)
    } catch {
      return false
    }
  }

  // unsaved is the last report of a stopping server: what is left, and the error that keeps it, if any.
  unsaved() {
    const lines = this.read(this.log).split('\n')
    const report = lines.findLast(line => line.includes(' end_now=')) || ''
    const found = / now and (?:loses (.*)|leaves (.*) in .* for the next start)" end_now=/.exec(report)
    const what = found?.[1] || found?.[2] || ''
    return { what, bytes: Number(/^(\d+) bytes/.exec(what)?.[1] || 0), why: / why=(.*)/.exec(report)?.[1] || '' }
  }

  // complaint is what the server said last about why it ended.
  complaint() {
    if (fs.existsSync(this.abandoned)) return this.read(this.abandoned)
    const said = this.read(this.log).split('\n')
    const last = said.findLastIndex(line => line.startsWith('strake: '))
    if (last >= 0)
      return [...new Set(said.slice(last).map(line => line.replace(/^strake: /, '').trim()))].filter(Boolean).join('\n')
    return `it ended with ${this.read(this.exit).trim() || 'no word'}`
  }

  // strake runs a command on the server, and returns what it prints.
  strake(...args) {
    const done = spawnSync(this.binary, ['--data', this.data, ...args], { encoding: 'utf8' })
    if (done.error) throw new Failure(`${this.binary} cannot be run: ${done.error.message}`)
    if (done.status !== 0) throw new Failure(done.stderr.trim().replace(/^strake: /, ''))
    return done.stdout
  }

  // stop ends the server, which saves everything first, and reports whether it could.
  // It gives up after outageMs of errors without progress. It calls waiting with what is
  // left after five seconds, and then each half minute: GitHub may end the step at any time.
  async stop(outageMs, waiting) {
    if (!this.read(this.pid)) return false
    fs.writeFileSync(this.stopping, '')
    let lastWell = performance.now()
    let lastBytes = 0
    for (let tenths = 0; !this.ended(); tenths++) {
      if (!this.signal(tenths === 0 ? 'SIGTERM' : 0)) {
        await sleep(500) // the shell notes the end after it
        break
      }
      if (tenths % 10 === 0) {
        const { what, bytes, why } = this.unsaved()
        const left = [what, why].filter(Boolean).join(': ')
        if (!why || bytes < lastBytes) lastWell = performance.now()
        else if (performance.now() - lastWell >= outageMs) this.abandon(`Not saved: ${left}`)
        lastBytes = bytes
        if (tenths % 300 === 50) waiting(left)
      }
      await sleep(100)
    }
    return this.read(this.exit).trim() === '0'
  }
}

module.exports = { Server }
