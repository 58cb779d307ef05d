'use strict'
// The end of the job, however it ended: saves everything and unmounts.

const fs = require('node:fs')
const path = require('node:path')
const { spawnSync } = require('node:child_process')
const { Failure, saved, say, run } = require('./runner')
const { Server } = require('./server')

run(async () => {
  const dir = saved('dir')
  if (!dir) return // it failed before there was anything to save
  const server = new Server(dir)
  const crashed = server.ended() && !fs.existsSync(server.abandoned)
  const bucket = saved('bucket')
  const readOnly = saved('readonly') === 'true'
  const whole = await server.stop(Number(saved('outagems')), left => say(`saving to ${bucket} … ${left}`))
  const complaint = whole ? '' : server.complaint()
  const kept = whole ? '' : keepUnsaved(server)
  if (kept) {
    say(`Unsaved files are kept in ${kept}. To store them, run this on the runner, and then delete the directory:`)
    say(`strake serve --data '${kept}' --bucket '${bucket}' --password-file FILE --listen off`)
    say('Stop it with Ctrl-C once it is ready. No job may write to the bucket meanwhile.')
  }
  tidy(dir, saved('mount'), kept)
  if (!saved('started')) return // the step has said why, and nobody could write
  if (whole) {
    say(readOnly ? 'unmounted' : `everything is saved in ${bucket}`)
  } else if (readOnly) {
    say(`unmounted. The server said: ${complaint}`)
  } else if (complaint.includes('another writer has taken over')) {
    throw new Failure(
      `Another job mounted ${bucket} to write while this one did, and took it over. What this job wrote after that, or shortly before, is not saved. ` +
        'Only one job may write at a time: give the jobs that write one "concurrency" group with "queue: max", and set "read-only: true" in the others.',
    )
  } else {
    throw new Failure(
      `Not everything that this job wrote to ${bucket} is saved: ${crashed ? 'the server ended early. ' : ''}${complaint}`,
    )
  }
})

// keepUnsaved moves a data directory whose intent log has files out of RUNNER_TEMP, which the
// runner empties after each job. It returns where the directory is, or '' if it is not needed.
function keepUnsaved(server) {
  const log = path.join(server.data, 'intent')
  if (!fs.existsSync(log) || fs.readdirSync(log).length === 0) return ''
  if (!process.env.RUNNER_TEMP) return server.data
  const kept = path.join(path.dirname(process.env.RUNNER_TEMP), `unsaved-${path.basename(server.dir)}`)
  try {
    fs.chmodSync(server.data, 0o700)
    fs.renameSync(server.data, kept)
    return kept
  } catch (err) {
    say(`the runner may delete ${server.data}, which cannot be moved: ${err.message}`)
    return server.data
  }
}

// tidy removes what the server had, but never anything through a mount: where a killed
// server left one, that goes first, and a directory that is not empty then stays. So does kept.
function tidy(dir, mount, kept) {
  if (fs.readFileSync('/proc/self/mounts', 'utf8').includes(` ${mount.replace(/ /g, '\\040')} fuse.strake `)) {
    const [program, ...args] = process.getuid() === 0 ? ['umount', '-l'] : ['fusermount3', '-u', '-z']
    spawnSync(program, [...args, mount])
  }
  for (const name of ['data', 'release', 'password', 'aws', 'log', 'pid', 'exit', 'stopping', 'abandoned'])
    if (path.join(dir, name) !== kept) fs.rmSync(path.join(dir, name), { recursive: true, force: true })
  for (const empty of [path.join(dir, 'files'), dir]) {
    try {
      fs.rmdirSync(empty)
    } catch (err) {
      if (err.code !== 'ENOENT') say(`${empty} stays: ${err.message}`)
    }
  }
}
