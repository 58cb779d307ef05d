'use strict'
// Recognizes temporary credentials that nothing renews.

const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')

// expiryWarning is the warning for a server with this environment, or ''.
function expiryWarning(bucket, env) {
  if (bucket.startsWith('az:') && /SharedAccessSignature=/i.test(env.AZURE_STORAGE_CONNECTION_STRING || '')) {
    return 'AZURE_STORAGE_CONNECTION_STRING: a shared access signature expires, and nothing can be saved after that. Make sure that it outlasts the job'
  }
  const source = bucket.startsWith('s3:') && sessionSource(bucket, env)
  if (!source) return ''
  return `${source}: these credentials expire, by default after an hour, and nothing can be saved after that. Set the input "role", with which the action renews them`
}

// sessionSource names where the server gets an AWS session token from, or is ''.
function sessionSource(bucket, env) {
  if (env.AWS_SESSION_TOKEN) return 'AWS_SESSION_TOKEN'
  const named = new URLSearchParams(bucket.split('?')[1]).get('profile')
  if (!named && env.AWS_ACCESS_KEY_ID) return ''
  const profile = named || env.AWS_PROFILE || 'default'
  const file = env.AWS_SHARED_CREDENTIALS_FILE || path.join(os.homedir(), '.aws', 'credentials')
  try {
    const sections = fs.readFileSync(file, 'utf8').split(/^\[/m)
    const section = sections.find(s => s.startsWith(`${profile}]`)) || ''
    return /^\s*aws_session_token\s*=/im.test(section) ? `AWS profile ${profile}` : ''
  } catch {
    return '' // the server cannot read it either
  }
}

module.exports = { expiryWarning }
