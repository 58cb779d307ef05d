'use strict'
// The step: checks the inputs, starts the server and mounts.

const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { Failure, input, output, save, say, warning, mask, run } = require('./runner')
const { Server } = require('./server')
const { expiryWarning } = require('./expiry')
const watchdog = require('./watchdog')
const release = require('./release')
const role = require('./role')

run(async () => {
  const password = input('password')
  mask(password)
  const asked = checked(password)
  machine()

  const dir = fs.mkdtempSync(path.join(process.env.RUNNER_TEMP || os.tmpdir(), 'strake-'))
  const mount = asked.path || path.join(dir, 'files')
  save('dir', dir) // from here on, the end of the job cleans up
  save('bucket', asked.bucket)
  save('readonly', asked.readOnly)
  save('mount', mount)
  save('outagems', asked.outageMs)
  const server = new Server(dir, await release.strake(dir))

  const env = asked.role ? await role.environment(asked.role, asked.bucket, dir) : process.env
  const expiry = expiryWarning(asked.bucket, env)
  if (expiry) warning(expiry)

  const file = path.join(dir, 'password')
  fs.writeFileSync(file, password + '\n', { mode: 0o600 })
  try {
    await server.start(
      ['--bucket', asked.bucket, '--password-file', file, ...(asked.readOnly ? ['--read-only'] : [])],
      { STRAKE_WAIT_FOR_WRITER: 'true', ...env }, // not a flag, which older releases would refuse
      () => say(`another job is writing to ${asked.bucket}: waiting until it ends …`),
    )
  } finally {
    fs.rmSync(file)
  }
  save('started', 'true')
  if (!asked.readOnly) watchdog.start(server, asked.outageMs) // reads time out by themselves
  fs.mkdirSync(mount, { recursive: true })
  if (asked.volume && !asked.readOnly) {
    const { volumes } = JSON.parse(server.strake('volume', 'list', '--json'))
    if (!volumes.some(v => v.name === asked.volume)) server.strake('volume', 'create', asked.volume)
  }
  const mountWith = (...options) =>
    server.strake(
      'mount',
      mount,
      ...(asked.volume ? ['--volume', asked.volume] : []),
      `--options=${options.filter(Boolean).join(',')}`,
    )
  try {
    mountWith('restart_timeout=0', asked.options) // no server follows this one, so programs must not wait for one
  } catch (err) {
    if (!err.message.includes('restart_timeout=0')) throw err
    mountWith(asked.options) // an older release, whose mounts end with it
  }

  const existed = fs.readdirSync(mount).length > 0
  output('path', mount)
  output('existed', existed)
  say(`${asked.bucket} is mounted at ${mount}${asked.readOnly ? ', read-only' : ''}${existed ? '' : '. It is empty'}`)
})

// checked is the inputs, or a Failure that names the one that is wrong.
function checked(password) {
  const bucket = input('bucket')
  if (!/^(s3|gs|az|file):\/\/./.test(bucket)) {
    throw new Failure(
      `bucket: ${bucket ? `"${bucket}" is not` : 'give'} a URL such as s3://BUCKET/PREFIX, gs://…, az://… or file:///DIRECTORY`,
    )
  }
  if (!password) {
    throw new Failure(
      // biome-ignore lint/suspicious/noTemplateCurlyInString: it is the syntax of workflows
      'password: it is empty. Set it from a secret of the repository: password: ${{ secrets.STRAKE_PASSWORD }}. Pull requests from forks have no secrets',
    )
  }
  const readOnly = { true: true, false: false, '': false }[input('read-only').toLowerCase()]
  if (readOnly === undefined) throw new Failure(`read-only: "${input('read-only')}" is neither true nor false`)
  if (input('role') && !bucket.startsWith('s3:')) throw new Failure('role: it is for buckets with s3://')
  const outageMs = Number(input('outage-minutes') || 10) * 60_000
  if (!(outageMs > 0)) throw new Failure(`outage-minutes: "${input('outage-minutes')}" is not a number above 0`)
  let at = input('path')
  if (at === '~' || at.startsWith('~/')) at = path.join(os.homedir(), at.slice(1))
  if (at) at = path.resolve(process.env.GITHUB_WORKSPACE || '.', at)
  if (at && fs.existsSync(at) && !fs.statSync(at).isDirectory())
    throw new Failure(`path: ${at} is a file; a directory is needed to mount at`)
  if (at && at === process.env.GITHUB_WORKSPACE)
    throw new Failure('path: that is the workspace itself, whose files would be hidden: choose a directory below it')
  return {
    bucket,
    role: input('role'),
    readOnly,
    outageMs,
    path: at,
    volume: input('volume'),
    options: input('options'),
  }
}

// machine fails where nothing can be mounted.
function machine() {
  if (process.platform !== 'linux')
    throw new Failure(
      `this action needs a runner with Linux, and this is ${process.platform}: set runs-on: ubuntu-latest`,
    )
  try {
    fs.accessSync('/dev/fuse', fs.constants.R_OK | fs.constants.W_OK)
  } catch {
    throw new Failure(
      '/dev/fuse cannot be opened here. For a job in a container, set: options: --device /dev/fuse --cap-add SYS_ADMIN --security-opt apparmor=unconfined',
    )
  }
  const helper = (process.env.PATH || '')
    .split(':')
    .some(p => ['fusermount3', 'fusermount'].some(f => fs.existsSync(path.join(p, f))))
  if (process.getuid() !== 0 && !helper)
    throw new Failure('the program fusermount3 is missing: run "sudo apt-get install -y fuse3" in a step before')
}
