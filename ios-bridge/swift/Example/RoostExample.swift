// The example app's views. Its logic is the package's `PhotoApp`; see docs/guides/devices/swift.md.
import Roost
import RoostApp
import RoostTraining
import SwiftUI

/// Must match the identifier in Info.plist.
private let backgroundTaskID = "roost.work"

@main @MainActor
struct RoostExample: App {
    private let app: Result<PhotoApp, any Error>

    init() {
        let directory = FileManager.default.urls(for: .applicationSupportDirectory, in: .userDomainMask)[0]
        app = Result { try PhotoApp(directory: directory) }
        if case .success(let opened) = app { opened.phone.registerBackgroundWork(identifier: backgroundTaskID) }
    }

    var body: some Scene {
        WindowGroup {
            switch app {
            case .success(let opened): HomeView(app: opened)
            case .failure(let error): Text(error.localizedDescription).padding()
            }
        }
    }
}

@MainActor
struct HomeView: View {
    private enum Sheet: Hashable, Identifiable {
        case scanner, prediction
        case photos(label: String)

        var id: Self { self }
    }

    let app: PhotoApp

    @Environment(\.scenePhase) private var scenePhase
    @State private var state = PhotoApp.State()
    @State private var sheet: Sheet?
    @State private var link = ""
    @State private var isLeaving = false

    var body: some View {
        NavigationView {
            List {
                Section { summary }
                Section { controls }
                if state.status.device != nil { photoSections }
                privacyNotice
                if state.status.device != nil { enrollmentSections }
            }
            .navigationTitle(state.status.device ?? "Roost")
        }
        .navigationViewStyle(.stack)
        .task {
            if scenePhase == .active { send(.activate) }
            await app.observe { state = $0 }
        }
        .onChange(of: scenePhase) { phase in
            if phase == .active { send(.activate) }
            if phase == .background { Task { await app.phone.sleepBeforeSuspension() } }
        }
        .onChange(of: state.isOn) { isOn in
            UIApplication.shared.isIdleTimerDisabled = isOn
            Phone.cancelBackgroundWork(identifier: backgroundTaskID)
            // This fails in the simulator and without Background App Refresh. The app then works only while open.
            if isOn { try? Phone.scheduleBackgroundWork(identifier: backgroundTaskID) }
        }
        .sheet(item: $sheet) { sheet in
            switch sheet {
            case .scanner: CodeScanner { send(.open(link: $0)) }
            case .prediction: PhotoPicker(limit: 1) { await app.send($0.map { .predict($0) } ?? .skipPhoto) }
            case .photos(let label):
                PhotoPicker(limit: 50) { await app.send($0.map { .add($0, label: label) } ?? .skipPhoto) }
            }
        }
    }

    private var summary: some View {
        VStack(alignment: .leading, spacing: 8) {
            Text(state.summary.headline).font(.title2.bold())
            Text(state.summary.detail).foregroundColor(.secondary)
            if state.status.phase == .working { ProgressView(value: state.status.fractionCompleted) }
            if let error = state.error { Text(error).foregroundColor(.red) }
        }
    }

    @ViewBuilder private var controls: some View {
        if state.invitation != nil {
            Button("Start") { send(.accept) }
            Button("Not now") { send(.decline) }
        } else if state.status.device == nil {
            Button("Scan the code") { sheet = .scanner }
            TextField("Invitation link", text: $link).keyboardType(.URL).textInputAutocapitalization(.never)
            Button("Use invitation") { send(.open(link: link)) }
        } else if state.isOn && state.status.phase != .replaced {
            Button("Pause") { send(.pause) }
        } else {
            Button("Start") { send(.start) }
        }
    }

    @ViewBuilder private var photoSections: some View {
        ForEach(state.task?.labels ?? [], id: \.self) { label in
            let photos = state.photos.filter { $0.label == label }
            Section("\(label) (\(photos.count))") {
                Button("Add photos") { sheet = .photos(label: label) }
                if let last = photos.last { Button("Delete the last one", role: .destructive) { send(.delete(last)) } }
            }
        }
        Section {
            Button("Try the model") { sheet = .prediction }
            if let prediction = state.prediction { Text(prediction) }
        }
    }

    private var privacyNotice: some View {
        DisclosureGroup("What leaves this iPhone") {
            Text("Model updates: the new parameters, the number of examples and the training metrics")
            Text(
                "Progress and error messages; dataset names; battery, charging, network and thermal state; local time; CPU and memory"
            )
            Text(
                "The person who invited you can read all of this, except values masked for secure aggregation. Without HTTPS, so can anyone on this network."
            )
            Text(
                "Model updates can reveal information about the training data. Do not use data that must stay secret."
            )
        }
        .font(.subheadline)
    }

    @ViewBuilder private var enrollmentSections: some View {
        Section("History") {
            if state.status.history.isEmpty {
                Text("Nothing yet. Each finished round appears here.").foregroundColor(.secondary)
            }
            ForEach(state.status.history) { record in
                VStack(alignment: .leading) {
                    Text(record.taskID)
                    Text(record.summary).font(.subheadline).foregroundColor(.secondary)
                }
            }
        }
        Section {
            Button("Leave", role: .destructive) { isLeaving = true }
                .confirmationDialog(
                    "You will need a new invitation to join again.", isPresented: $isLeaving, titleVisibility: .visible
                ) {
                    Button("Leave and delete", role: .destructive) { send(.leave) }
                }
        }
    }

    private func send(_ action: PhotoApp.Action) {
        sheet = nil
        Task { await app.send(action) }
    }
}
