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

  // complaint is what the server said last about why it ended.
  complaint() {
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
  // It calls waiting each half minute.
  async stop(waiting) {
    const pid = Number(this.read(this.pid))
    if (!pid) return false
    for (let tenths = 0; !this.ended(); tenths++) {
      try {
        process.kill(pid, tenths === 0 ? 'SIGTERM' : 0)
      } catch {
        await sleep(500) // the shell notes the end after it
        return this.read(this.exit).trim() === '0'
      }
      if (tenths % 300 === 299) waiting()
      await sleep(100)
    }
    return this.read(this.exit).trim() === '0'
  }
}

module.exports = { Server }
