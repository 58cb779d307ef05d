// The forms that turn on snapshots and alerts. The guide shows them on its pages, and Safety in dialogs.
import { sh } from './dom.js'
import { post } from './api.js'
import { toast } from './ask.js'

export const snapshotsText =
  'Snapshots bring back what you have overwritten, or what ransomware has encrypted. No paired device can delete them, and the older ones give way when space runs short.'

/** @param {Api.SetupDone} done */
function said(done) {
  if (done.note) toast(done.note)
  return done
}

export const snapshotsForm = () => ({
  title: 'Take a snapshot every hour',
  label: 'Turn snapshots on',
  text: snapshotsText,
  command: () => 'strake setup --snapshots',
  go: async () => said(await post('admin/setup/snapshots', {})),
})

/** @returns {Question<unknown>} */
export const heartbeatForm = () => ({
  title: 'Get an alarm if the server dies',
  label: 'Use this URL',
  text: 'A dead server sends no alert. Create a check at a service such as Healthchecks: Strake requests its URL every minute, and the service tells you when that stops.',
  fields: [
    {
      name: 'heartbeat',
      label: 'Heartbeat URL',
      required: true,
      rest: true,
      placeholder: 'https://hc-ping.com/YOUR-CHECK',
    },
  ],
  command: v => 'strake config set ' + sh('notify.heartbeat=' + (v.heartbeat || 'URL')),
  go: v => post('admin/config', { set: { 'notify.heartbeat': v.heartbeat } }),
})

/** @returns {Question<Api.SetupDone>} */
export function alertsForm() {
  const mail = (/** @type {Values} */ v) => v.by === 'email',
    hook = (/** @type {Values} */ v) => !mail(v)
  /** @type {Record<string, string>} */
  const flags = {
    url: 'alert-url',
    format: 'alert-format',
    email: 'alert-email',
    smtp_server: 'smtp-server',
    smtp_user: 'smtp-user',
  }
  return {
    title: 'Get alerts',
    label: 'Send a test message',
    text: 'Strake keeps the receiver if it takes the test message.',
    fields: [
      {
        name: 'by',
        label: 'By',
        choices: [
          ['webhook', 'phone or chat: ntfy, Slack, Gotify'],
          ['email', 'e-mail'],
        ],
      },
      {
        name: 'url',
        label: 'URL of the webhook',
        required: true,
        when: hook,
        rest: true,
        placeholder: 'https://ntfy.sh/YOUR-TOPIC',
        hint: 'For ntfy, install its app, and subscribe to a topic that nobody can guess.',
      },
      {
        name: 'format',
        label: 'Service',
        when: hook,
        choices: [
          ['', 'Tell from the URL'],
          ['ntfy', 'ntfy'],
          ['slack', 'Slack or Mattermost'],
          ['json', 'Gotify or a program'],
        ],
      },
      { name: 'email', label: 'To', required: true, when: mail, placeholder: 'ann@example.org' },
      {
        name: 'smtp_server',
        label: 'Mail server',
        required: true,
        when: mail,
        rest: true,
        placeholder: 'smtp.example.org',
        hint: 'Append :587 if it wants STARTTLS.',
      },
      { name: 'smtp_user', label: 'User name there', when: mail },
      { name: 'smtp_password', label: 'Password', type: 'password', when: mail, hint: 'It is stored encrypted.' },
    ],
    command: v =>
      'strake setup' +
      Object.entries(
        mail(v)
          ? { email: v.email || 'ADDRESS', smtp_server: v.smtp_server || 'HOST', smtp_user: v.smtp_user }
          : { url: v.url || 'URL', format: v.format },
      )
        .filter(([, x]) => x)
        .map(([k, x]) => ` --${flags[k]} ${sh(x ?? '')}`)
        .join(''),
    go: async ({ url, format, email, smtp_server, smtp_user, smtp_password }, say) => {
      say('Sending a test message…')
      return said(await post('admin/setup/alerts', { url, format, email, smtp_server, smtp_user, smtp_password }))
    },
  }
}
