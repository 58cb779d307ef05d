'use strict'
// What GitHub's runner gives to an action, and takes from it: inputs, outputs, state
// for the end of the job, and messages. No dependencies, so nothing is to be bundled.

const fs = require('node:fs')
const crypto = require('node:crypto')

// Failure is an error with a message for users: what is wrong, and what to do.
class Failure extends Error {}

const input = name => (process.env[`INPUT_${name.toUpperCase()}`] || '').trim()

// set adds a value to a file of the runner. It may have any characters.
function set(file, name, value) {
  const end = `end-${crypto.randomUUID()}`
  fs.appendFileSync(process.env[file], `${name}<<${end}\n${value}\n${end}\n`)
}

const output = (name, value) => set('GITHUB_OUTPUT', name, value)
const save = (name, value) => set('GITHUB_STATE', name, value)
const saved = name => process.env[`STATE_${name}`] || ''

// escaped keeps text from being taken for another command.
const escaped = s => String(s).replace(/%/g, '%25').replace(/\r/g, '%0D').replace(/\n/g, '%0A')
const say = text => console.log(escaped(text).replace(/%0A/g, '\n').replace(/^::/gm, ' ::'))
const error = text => console.log(`::error title=Strake::${escaped(text)}`)
const warning = text => console.log(`::warning title=Strake::${escaped(text)}`)
const mask = secret => {
  for (const line of secret.split('\n')) if (line) console.log(`::add-mask::${escaped(line)}`)
}

// run ends the process as main ends.
async function run(main) {
  try {
    await main()
  } catch (err) {
    error(err instanceof Failure ? err.message : `a defect of the action: ${err.stack}`)
    process.exitCode = 1
  }
}

module.exports = { Failure, input, output, save, saved, say, error, warning, mask, run }
