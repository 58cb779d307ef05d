'use strict'
// Where strake comes from: a path, a release, or the machine.

const crypto = require('node:crypto')
const fs = require('node:fs')
const path = require('node:path')
const { spawnSync } = require('node:child_process')
const { Failure, input, say } = require('./runner')

const release = /^v\d+\.\d+\.\d+(-[0-9A-Za-z.-]+)?$/

// strake is the path of the program, which is fetched into dir where it must be.
async function strake(dir) {
  const binary = input('binary')
  const version = input('version')
  if (binary && version) throw new Failure('give "binary" or "version", not both')
  if (binary) {
    const at = path.resolve(process.env.GITHUB_WORKSPACE || '.', binary)
    if (!runs(at)) throw new Failure(`binary: ${at} is not a program that can be run here`)
    return at
  }
  if (version && !release.test(version)) throw new Failure(`version: "${version}" is not a release such as v1.2.3`)
  const ref = process.env.GITHUB_ACTION_REF || ''
  if (version || release.test(ref)) return fetched(version || ref, dir)
  for (const p of (process.env.PATH || '').split(':')) {
    if (p && runs(path.join(p, 'strake'))) return path.join(p, 'strake')
  }
  throw new Failure(
    'which release of Strake? Set "version" to one such as v1.2.3, or use the action as strakefs/strake@v1.2.3',
  )
}

const runs = program => spawnSync(program, ['--version']).status === 0

async function fetched(version, dir) {
  const arch = { x64: 'amd64', arm64: 'arm64' }[process.arch]
  if (!arch) throw new Failure(`there is no release of Strake for ${process.arch}: build one, and set "binary"`)
  const from = `${process.env.GITHUB_SERVER_URL || 'https://github.com'}/${process.env.GITHUB_ACTION_REPOSITORY || 'strakefs/strake'}/releases/download/${version}`
  const name = `strake_${version.slice(1)}_linux_${arch}.tar.gz`
  const [archive, sums] = await Promise.all([get(`${from}/${name}`), get(`${from}/SHA256SUMS`)])
  const sum = crypto.createHash('sha256').update(archive).digest('hex')
  if (
    !sums
      .toString()
      .split('\n')
      .some(
        line =>
          line
            .trim()
            .split(/\s+\*?/)
            .join(' ') === `${sum} ${name}`,
      )
  ) {
    throw new Failure(`${from}/${name} is not what SHA256SUMS beside it says: it was not used`)
  }
  const into = path.join(dir, 'release')
  fs.mkdirSync(into)
  const done = spawnSync('tar', ['-xz', '-C', into], { input: archive, encoding: 'utf8' })
  const at = fs
    .readdirSync(into, { recursive: true })
    .map(file => path.join(into, file))
    .find(file => path.basename(file) === 'strake' && runs(file))
  if (!at) throw new Failure(`${name} has no strake that runs here. ${done.stderr || ''}`)
  say(`strake ${version}`)
  return at
}

// get is what is at an address. It tries three times.
async function get(url) {
  for (let tries = 1; ; tries++) {
    let problem
    try {
      const answer = await fetch(url)
      if (answer.ok) return Buffer.from(await answer.arrayBuffer())
      problem = `the server answers ${answer.status}`
      if (answer.status < 500) tries = 3
    } catch (err) {
      problem = err.cause?.message || err.message
    }
    if (tries >= 3) throw new Failure(`${url} cannot be fetched: ${problem}. Is there such a release?`)
    await new Promise(resolve => setTimeout(resolve, 1000 * tries))
  }
}

module.exports = { strake }
