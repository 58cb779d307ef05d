'use strict'
// Credentials of an AWS role that last as long as the job. The server runs this file as its
// credential_process whenever those that it has are about to expire. Each run asks GitHub for
// a new OpenID Connect token, as one lasts for minutes only, and exchanges it at STS.

const fs = require('node:fs')
const path = require('node:path')
const { setTimeout: sleep } = require('node:timers/promises')
const { Failure } = require('./runner')

// early is how long before their end credentials are replaced, in ms: a request that is
// signed with them may be under way for a while.
const early = 5 * 60 * 1000

// ask returns the body of a good answer. It stays within the minute that the server gives this process.
async function ask(who, url, options) {
  for (let attempt = 1; ; attempt++) {
    let why
    try {
      const answer = await fetch(url, { ...options, signal: AbortSignal.timeout(7000) })
      const body = await answer.text()
      if (answer.ok) return body
      why = `${answer.status} ${element(body, 'Code')} ${element(body, 'Message')}`.trim()
      if (answer.status < 500 && answer.status !== 429 && !/Throttling|IDPCommunicationError/.test(why))
        attempt = Infinity
    } catch (err) {
      why = err.cause?.message || err.message
    }
    if (attempt >= 3) throw new Failure(`role: ${who} gave no credentials: ${why}`)
    await sleep(attempt * 500)
  }
}

const element = (xml, name) => new RegExp(`<${name}>([^<]*)</${name}>`).exec(xml)?.[1].trim() || ''

// assume returns new credentials, in the form of a credential_process.
async function assume(env) {
  const github = new URL(env.ACTIONS_ID_TOKEN_REQUEST_URL)
  github.searchParams.set('audience', env.ACTION_STRAKE_AUDIENCE)
  const { value } = JSON.parse(
    await ask('GitHub', github, { headers: { authorization: `Bearer ${env.ACTIONS_ID_TOKEN_REQUEST_TOKEN}` } }),
  )
  const body = new URLSearchParams({
    Action: 'AssumeRoleWithWebIdentity',
    Version: '2011-06-15',
    RoleArn: env.ACTION_STRAKE_ROLE,
    RoleSessionName: `strake-${env.GITHUB_RUN_ID || 'job'}`,
    WebIdentityToken: value,
  })
  const xml = await ask(env.ACTION_STRAKE_STS, env.ACTION_STRAKE_STS, { method: 'POST', body })
  const end = Date.parse(element(xml, 'Expiration'))
  if (!element(xml, 'SecretAccessKey') || Number.isNaN(end))
    throw new Failure(`role: the answer of ${env.ACTION_STRAKE_STS} has no credentials`)
  return {
    Version: 1,
    AccessKeyId: element(xml, 'AccessKeyId'),
    SecretAccessKey: element(xml, 'SecretAccessKey'),
    SessionToken: element(xml, 'SessionToken'),
    Expiration: new Date(end - Math.min(early, Math.max(0, end - Date.now()) / 2)).toISOString(),
  }
}

// environment is that of a server that uses the role, and no other credentials of the job.
// It tries the role once, as the server would not say why it failed.
async function environment(role, bucket, dir) {
  const env = { ...process.env }
  if (!env.ACTIONS_ID_TOKEN_REQUEST_URL || !env.ACTIONS_ID_TOKEN_REQUEST_TOKEN) {
    throw new Failure(
      'role: this job may not ask GitHub for a token. Give it "permissions: id-token: write". Pull requests from forks cannot have that',
    )
  }
  const query = new URLSearchParams(bucket.split('?')[1])
  if (query.has('profile')) throw new Failure('give "role", or profile= in "bucket", not both')
  const region = query.get('region') || env.AWS_REGION || env.AWS_DEFAULT_REGION || 'us-east-1'
  const domain = region.startsWith('cn-') ? 'amazonaws.com.cn' : 'amazonaws.com'
  const sts = env.AWS_ENDPOINT_URL_STS || env.AWS_ENDPOINT_URL
  if (!sts && query.has('endpoint') && !query.get('endpoint').includes(domain)) {
    throw new Failure(
      'role: the bucket is not at AWS, so set AWS_ENDPOINT_URL_STS to the address that gives its credentials',
    )
  }
  for (const name of [
    'ACCESS_KEY_ID',
    'ACCESS_KEY',
    'SECRET_ACCESS_KEY',
    'SECRET_KEY',
    'SESSION_TOKEN',
    'WEB_IDENTITY_TOKEN_FILE',
    'ROLE_ARN',
    'PROFILE',
    'DEFAULT_PROFILE',
  ]) {
    delete env[`AWS_${name}`]
  }
  Object.assign(env, {
    AWS_CONFIG_FILE: path.join(dir, 'aws'),
    AWS_SHARED_CREDENTIALS_FILE: '/dev/null',
    ACTION_STRAKE_ROLE: role,
    ACTION_STRAKE_STS: sts || `https://sts.${region}.${domain}/`,
    ACTION_STRAKE_AUDIENCE: `sts.${domain}`,
    ACTION_STRAKE_NODE: process.execPath,
    ACTION_STRAKE_SCRIPT: __filename,
  })
  await assume(env)
  // The SDK gives the line to sh, so paths need no quoting here.
  fs.writeFileSync(
    env.AWS_CONFIG_FILE,
    '[default]\ncredential_process = exec "$ACTION_STRAKE_NODE" "$ACTION_STRAKE_SCRIPT"\n',
  )
  return env
}

if (require.main === module) {
  assume(process.env).then(
    credentials => console.log(JSON.stringify(credentials)),
    err => {
      console.error(err.message)
      process.exitCode = 1
    },
  )
}

module.exports = { environment }
